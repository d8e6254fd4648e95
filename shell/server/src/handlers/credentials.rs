//! API handlers that check a local user's password: the login, and changes to the user's own credentials.

use crate::context::Context;
use crate::routes::Routes;
use crate::session::SignedSession;
use crate::{passwords, totp};
use holdfast_api::login::{CODE_REQUIRED, LOG_IN, LogIn};
use holdfast_api::users::{
    CHANGE_PASSWORD, CREATE_TOTP_SECRET, ChangePassword, DISABLE_TOTP, DisableTotp, ENABLE_TOTP, EnableTotp,
    RecoveryCodes,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{CommandError, OneTimeCode, PeopleCommand, Totp, User, UserId};
use holdfast_control::access::attempts::Budget;
use holdfast_control::callers::now_seconds;
use holdfast_control::rejection::rejected;
use holdfast_events::{LoginFault, PeopleAction};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Instant;

/// The time steps whose codes this host has accepted while the cluster map could not record them.
#[derive(Default)]
pub(crate) struct UnrecordedSteps(Mutex<BTreeSet<(UserId, u64)>>);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&LOG_IN, |ask| async move { Ok(ask.host.personal_token(ask.host.log_in(ask.body).await?).await) })
        .on(&CHANGE_PASSWORD, |ask| ask.host.change_password(ask.body))
        .on(&CREATE_TOTP_SECRET, |ask| async move {
            Ok(totp::new_secret(&ask.host.own_user_without_totp()?.name, &ask.host.shared.map().name))
        })
        .on(&ENABLE_TOTP, |ask| ask.host.enable_totp(ask.body))
        .on(&DISABLE_TOTP, |ask| ask.host.disable_totp(ask.body))
}

impl Context {
    /// Starts a session. Without a majority it may only read, because this host's map may be outdated.
    pub(crate) async fn log_in(&self, request: LogIn) -> Result<SignedSession, ApiError> {
        let unauthorized = |error: ApiError| match error.kind {
            ErrorKind::Invalid => ApiError { kind: ErrorKind::Unauthorized, ..error }.code("login-failed"),
            _ => error,
        };

        self.shared.check_membership()?;
        let name = request.user.trim().to_ascii_lowercase();
        let user = self.check_password(&name, request.password, "password").await.map_err(unauthorized)?;

        // Ask for a majority only if the login has all its factors. Otherwise it fails below, and asks for the code.
        let code = request.code.filter(|code| !code.is_empty());
        let is_complete = user.totp.is_none() || code.is_some();
        let has_majority = is_complete && self.confirmed_map().await.is_ok();

        // The map may have been behind, and may now have another password or a second factor.
        let people = self.services.accepted.people()?;
        let user = people.user_of(&user.person()).ok_or_else(|| rejected(CommandError::UserChanged))?;
        if let Some(totp) = &user.totp {
            let code = code.ok_or_else(|| {
                let event = PeopleAction::CodeRequested { user: user.name.clone() };
                self.own_event().audit_login_step(&user.name, self.caller().from, event);
                ApiError::new(ErrorKind::Unauthorized, "this login also needs a one-time code")
                    .hint("enter the code from your authenticator app, or a recovery code")
                    .code(CODE_REQUIRED)
                    .field("code")
            })?;
            self.spend_code(user, totp, &code, has_majority).await.map_err(unauthorized)?;
        }

        self.start_session(user.person(), !has_majority)
    }

    /// Returns the user if the password is right. The error does not tell whether the user exists.
    async fn check_password(&self, name: &str, password: String, field: &str) -> Result<User, ApiError> {
        let user = self.services.accepted.people()?.user_named(name).cloned();
        let budgets = Budget::for_password(name, self.caller().from);
        self.charge(&budgets, user.as_ref(), "an admin can also run `holdfast web-console` on a host")?;
        let is_right = passwords::verify(password, user.as_ref().and_then(|it| it.password.clone())).await?;
        match user {
            Some(user) if is_right => {
                self.services.attempts.lock().refund(&budgets);
                Ok(user)
            }
            user => {
                self.note_failure(user.as_ref(), LoginFault::Password);
                Err(ApiError::new(ErrorKind::Invalid, "the user name or the password is wrong")
                    .hint("try again, or ask an admin for a new password")
                    .field(field))
            }
        }
    }

    /// Checks the one-time code or recovery code that a user has typed, and marks it as used. A step is the number of the
    /// period for which an authenticator's code is valid.
    async fn spend_code(
        &self,
        user: &User,
        totp: &Totp,
        typed: &str,
        has_majority: bool,
    ) -> Result<(), ApiError> {
        let code = totp::read(&totp.secret, typed, now_seconds());
        let is_recovery = matches!(code, Some(OneTimeCode::Recovery(_)));
        if is_recovery && !has_majority {
            let what = "a recovery code cannot be spent while the cluster has no majority";
            return Err(ApiError::new(ErrorKind::Unavailable, what)
                .hint("use your authenticator app, or run `holdfast web-console` on a host"));
        }

        // Wrong authenticator codes are rate-limited. The attempt is charged now, and refunded if the code is right.
        let budget = (!is_recovery).then_some(Budget::Codes(user.id));
        self.charge(budget.as_slice(), Some(user), "a recovery code works at once")?;

        // Without a majority, the map cannot record a used step. This host then remembers it, until it is more than two
        // steps away.
        let is_new_here = |code: &OneTimeCode| {
            let OneTimeCode::Step(step) = *code else { return true };
            let mut steps = self.server.unrecorded_steps.0.lock();
            steps.retain(|(_, other)| other.abs_diff(step) <= 2);
            let used_step = (user.id, step);
            if steps.contains(&used_step) {
                return false;
            }
            if !has_majority {
                steps.insert(used_step);
            }
            true
        };
        let Some(code) = code.filter(|code| totp.is_unused(*code)).filter(is_new_here) else {
            self.note_failure(Some(user), LoginFault::Code);
            self.services.attempts.lock().note_wrong_code(Instant::now(), &user.name, self.caller().from);
            return Err(wrong_code());
        };

        self.services.attempts.lock().refund(budget.as_slice());
        if has_majority {
            self.change_people(PeopleCommand::UseCode { user: user.person(), code }).await?;
        }
        if is_recovery {
            let left = totp.recovery_codes.len() - 1;
            self.shared.events.record(PeopleAction::RecoveryCodeUsed { user: user.name.clone(), left });
        }
        Ok(())
    }

    fn charge(&self, budgets: &[Budget], user: Option<&User>, way_out: &str) -> Result<(), ApiError> {
        let charged = self.services.attempts.lock().charge(Instant::now(), budgets);
        charged.map_err(|wait| {
            self.note_failure(user, LoginFault::TooMany);
            ApiError::new(
                ErrorKind::TooManyRequests,
                "too many attempts have failed, so this one was not checked",
            )
            .hint(format!("try again in {} s; {way_out}", wait.as_secs() + 1))
        })
    }

    /// Records a failed login. It takes the known user instead of the typed name, which may be a misplaced password.
    fn note_failure(&self, user: Option<&User>, fault: LoginFault) {
        let name = user.map(|user| user.name.as_str());
        let from = self.caller().from;
        self.services.attempts.lock().note_failure(Instant::now(), name, from);
        self.own_event().login_failed(name, from, fault);
    }

    /// Returns the caller's record, if the caller may change it.
    fn own_user(&self) -> Result<User, ApiError> {
        let people = self.services.accepted.people()?;
        let login = self.caller().login.as_ref();
        self.caller().check_not_read_only()?;
        login.and_then(|login| people.user_of(&login.person)).cloned().ok_or_else(|| {
            ApiError::new(ErrorKind::Refused, format!("{} is not a local user", self.caller().who))
                .hint("log in with `holdfast login`; an admin resets other users with `holdfast user set`")
        })
    }

    /// Refuses to replace a second factor, because a stolen session and the password would then be enough.
    fn own_user_without_totp(&self) -> Result<User, ApiError> {
        Some(self.own_user()?).filter(|user| user.totp.is_none()).ok_or_else(|| {
            ApiError::new(ErrorKind::Conflict, "you already have a second factor").hint("turn it off first")
        })
    }

    async fn change_password(self, request: ChangePassword) -> Result<(), ApiError> {
        let user = self.own_user()?;
        self.check_password(&user.name, request.old_password, "old_password").await?;
        let password = Some(self.new_password(&user.name, request.password).await?);
        self.change_people(PeopleCommand::ResetUser { user: user.person(), password, remove_totp: false })
            .await?;
        self.own_event().audit_login(self.caller(), PeopleAction::PasswordSet { user: user.name });
        Ok(())
    }

    async fn enable_totp(self, request: EnableTotp) -> Result<RecoveryCodes, ApiError> {
        let user = self.own_user_without_totp()?;
        self.check_password(&user.name, request.password, "password").await?;
        let (totp, codes) =
            totp::enrol(&request.secret, &request.code, now_seconds()).ok_or_else(wrong_code)?;
        self.set_totp(user, Some(totp)).await.map(|()| codes)
    }

    async fn disable_totp(self, request: DisableTotp) -> Result<(), ApiError> {
        let user = self.own_user()?;
        self.check_password(&user.name, request.password, "password").await?;
        let Some(totp) = &user.totp else { return Ok(()) };
        self.spend_code(&user, totp, &request.code, true).await?;
        self.set_totp(user, None).await
    }

    async fn set_totp(&self, user: User, totp: Option<Totp>) -> Result<(), ApiError> {
        let is_on = totp.is_some();
        let session = self.caller().session_id;
        self.change_people(PeopleCommand::SetTotp { user: user.person(), session, totp }).await?;
        self.own_event().audit_login(self.caller(), PeopleAction::TotpSet { user: user.name, is_on });
        Ok(())
    }
}

fn wrong_code() -> ApiError {
    ApiError::new(ErrorKind::Invalid, "the code is wrong, or was already used")
        .hint("wait for the app's next code, and check that the app's device and the host have the same time")
        .field("code")
}
