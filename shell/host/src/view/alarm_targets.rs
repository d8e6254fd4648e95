//! Builds the API representation of notification targets, without their secrets.

use crate::system::curl::only_server;
use holdfast_alarm::{DeliveryMethod, NotificationTarget};
use holdfast_api::alarms::AlarmTarget;

/// Returns a notification target without its secrets.
pub fn shown_target(target: &NotificationTarget) -> AlarmTarget {
    let (kind, to) = match &target.kind {
        DeliveryMethod::Mail { to, .. } => ("mail", to.join(", ")),
        DeliveryMethod::Webhook { url, .. } => ("webhook", only_server(url)),
        DeliveryMethod::Chat { url } => ("chat", only_server(url)),
        DeliveryMethod::Alertmanager { url } => ("alertmanager", only_server(url)),
    };
    let recipients = if let DeliveryMethod::Mail { to, .. } = &target.kind { to.clone() } else { Vec::new() };
    AlarmTarget {
        name: target.name.clone(),
        id: None,
        revision: String::new(),
        kind: kind.into(),
        to,
        recipients,
        min_severity: target.min_severity,
        test: None,
    }
}
