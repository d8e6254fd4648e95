//! API handlers for the console's certificate, and the task that passes it from the map to the TLS server.

use super::NodeBackend;
use crate::control::Shared;
use holdfast_api::backend::Answer;
use holdfast_api::certificate::{CertificateStatus, Certificates, SetCertificate};
use holdfast_api::why::format_utc;
use holdfast_cluster::{AccessCommand, Command};
use holdfast_events::AccessAction;

impl Certificates for NodeBackend {
    fn certificate(&self) -> Answer<'_, CertificateStatus> {
        Box::pin(async move {
            let map = self.newest_map().await;
            Ok(CertificateStatus::new(map.console_certificate.as_deref(), self.0.config.api_address()))
        })
    }
    fn set_certificate(&self, request: SetCertificate) -> Answer<'_, CertificateStatus> {
        Box::pin(async move {
            let certificate = request.validate()?;
            let (name, until) = (&certificate.name, format_utc(certificate.expires.as_millis()));
            let installed = AccessAction::CertificateInstalled { name: name.clone(), until };
            self.propose(Command::Access(AccessCommand::SetConsoleCertificate {
                certificate: Some(certificate.into()),
            }))
            .await?;
            self.audit(installed);
            self.certificate().await
        })
    }
    fn remove_certificate(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            if let Some(old) = &self.confirmed_map().await?.console_certificate {
                self.propose(Command::Access(AccessCommand::SetConsoleCertificate { certificate: None }))
                    .await?;
                self.audit(AccessAction::CertificateRemoved { name: old.name.clone() });
            }
            Ok(())
        })
    }
}

/// Serves the certificate of this node's map, until consensus ends.
pub(super) async fn follow_map(shared: &Shared) {
    let (mut maps, certificates) = (shared.control.map(), shared.identity.api_certificates());
    let mut served = None;
    while let Ok(wanted) = maps
        .wait_for(|map| map.console_certificate != served)
        .await
        .map(|map| map.console_certificate.clone())
    {
        served = wanted;
        let Some(new) = &served else {
            certificates.remove();
            continue;
        };
        if let Err(error) = certificates.install(&new.name, &new.chain, &new.key) {
            tracing::error!(name = new.name, %error, "cannot serve the console's certificate");
        }
    }
}
