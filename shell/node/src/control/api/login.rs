//! API handlers for login links to the web console.

use super::NodeBackend;
use holdfast_api::backend::Answer;
use holdfast_api::endpoint::Caller;
use holdfast_api::login::{ConsoleUser, CreateLoginLink, LoginLink, WebLogins};

impl WebLogins for NodeBackend {
    fn create_login_link(&self, request: CreateLoginLink) -> Answer<'_, LoginLink> {
        Box::pin(async move {
            let link = self.0.links.create(self.caller(), request, self.0.config.api_address())?;
            let what = format!("a console login link was created with the role {}", link.role);
            self.audit("login-link-created", what);
            Ok(link)
        })
    }
    fn open_login_link(&self, code: String) -> Answer<'_, ConsoleUser> {
        Box::pin(async move {
            let guest = self.0.links.open(&code)?;
            let caller = Caller { who: guest.who.clone(), ..self.caller().clone() };
            let what = format!("the console was opened, with the role {}", guest.role);
            self.0.events.audit(&caller, "console-opened", what, []);
            Ok(guest)
        })
    }
}
