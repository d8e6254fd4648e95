//! API handlers for login links to the web console.

use super::NodeBackend;
use crate::control::ask::REPORT_TIMEOUT;
use crate::control::node_requests::{NodeAnswer, NodeRequest};
use holdfast_api::backend::Answer;
use holdfast_api::endpoint::Caller;
use holdfast_api::login::{ConsoleUser, CreateLoginLink, Links, LoginLink, WebLogins};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_events::AccessAction;
use holdfast_types::NodeId;
use tokio::sync::Semaphore;

/// Limits the requests between nodes that strangers can cause with invented links.
static FORWARDED_LINKS: Semaphore = Semaphore::const_new(2);

impl NodeBackend {
    /// Redeems another node's link, because the certificate's name may lead a browser to any node.
    async fn open_link_of(&self, creator: NodeId, code: &str) -> Result<ConsoleUser, ApiError> {
        let _permit = FORWARDED_LINKS.acquire().await;
        let request = |_| NodeRequest::OpenLoginLink { code: code.to_owned() };
        let read = |_, answer| if let NodeAnswer::LoginLink(user) = answer { Some(user) } else { None };
        let mut answers =
            self.ask_nodes(&self.0.map(), [creator].into(), REPORT_TIMEOUT, request, read).await;
        answers.answered.remove(&creator).ok_or_else(|| {
            ApiError::new(
                ErrorKind::Unreachable,
                format!("node {creator} created this link, but does not answer"),
            )
            .hint("run `holdfast console` on another host to get a new link")
        })?
    }
}

impl WebLogins for NodeBackend {
    fn create_login_link(&self, request: CreateLoginLink) -> Answer<'_, LoginLink> {
        Box::pin(async move {
            let (map, api) = (self.0.map(), self.0.config.api_address());
            let certificate = map.console_certificate.as_deref();
            let link = self.0.links.create(self.caller(), request, self.0.node, api, certificate)?;
            self.audit(AccessAction::LoginLinkCreated { role: link.role.to_string() });
            Ok(link)
        })
    }
    fn open_login_link(&self, code: String) -> Answer<'_, ConsoleUser> {
        Box::pin(async move {
            let guest = match Links::creator(&code).filter(|node| *node != self.0.node) {
                Some(creator) => self.open_link_of(creator, &code).await?,
                None => self.0.links.open(&code)?,
            };
            let caller = Caller { who: guest.who.clone(), ..self.caller().clone() };
            self.0.events.audit(&caller, AccessAction::ConsoleOpened { role: guest.role.to_string() });
            Ok(guest)
        })
    }
}
