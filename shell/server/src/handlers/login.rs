//! API handlers for login links to the web console.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::login::{CREATE_LOGIN_LINK, CreateLoginLink, LoginLink, ME, Me};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_control::access::Caller;
use holdfast_control::login_links::{ConsoleUser, Links};
use holdfast_control::node_requests::{NodeAnswer, NodeRequest};
use holdfast_control::peers::REPORT_TIMEOUT;
use holdfast_events::AccessAction;
use holdfast_types::NodeId;
use tokio::sync::Semaphore;

/// Limits the requests between nodes that strangers can cause with invented links.
static FORWARDED_LINKS: Semaphore = Semaphore::const_new(2);

pub(super) fn routes(routes: Routes) -> Routes {
    let me = |Caller { who, role, session_until, session_user, .. }| {
        let until_ms = session_until.map(|until: u64| until * 1000);
        Me { actor: who, session_user, role, until_ms }
    };
    routes
        .on(&CREATE_LOGIN_LINK, |ask| ask.node.create_login_link(ask.body))
        .on(&ME, move |ask| async move { Ok(me(ask.caller)) })
}

impl Context {
    /// Redeems another node's link, because the certificate's name may lead a browser to any node.
    async fn open_link_of(&self, creator: NodeId, code: &str) -> Result<ConsoleUser, ApiError> {
        let _permit = FORWARDED_LINKS.acquire().await;
        let request = |_| NodeRequest::OpenLoginLink { code: code.to_owned() };
        let read = |_, answer| if let NodeAnswer::LoginLink(user) = answer { Some(user) } else { None };
        let mut answers = self
            .services
            .peers
            .ask_nodes(&self.services.map(), [creator].into(), REPORT_TIMEOUT, request, read)
            .await;
        answers.answered.remove(&creator).ok_or_else(|| {
            ApiError::new(
                ErrorKind::Unreachable,
                format!("node {creator} created this link, but does not answer"),
            )
            .hint("run `holdfast console` on another host to get a new link")
        })?
    }

    /// Creates a login link for the caller.
    async fn create_login_link(self, request: CreateLoginLink) -> Result<LoginLink, ApiError> {
        let (map, api) = (self.services.map(), self.services.config.api_address());
        let certificate = map.console_certificate.as_deref();
        let link =
            self.services.links.create(self.caller(), request, self.services.node, api, certificate)?;
        self.audit(AccessAction::LoginLinkCreated { role: link.role.to_string() });
        Ok(link)
    }

    /// Redeems a login link by its code. Each link works only once.
    pub(crate) async fn open_login_link(self, code: String) -> Result<ConsoleUser, ApiError> {
        let guest = match Links::creator(&code).filter(|node| *node != self.services.node) {
            Some(creator) => self.open_link_of(creator, &code).await?,
            None => self.services.links.open(&code)?,
        };
        let caller = Caller { who: guest.who.clone(), ..self.caller().clone() };
        self.services.events.audit(&caller, AccessAction::ConsoleOpened { role: guest.role.to_string() });
        Ok(guest)
    }
}
