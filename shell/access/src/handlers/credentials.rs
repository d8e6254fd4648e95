//! API handlers that check a local user's password: the login, and changes to the user's own credentials.

use super::login::personal_token;
use super::users::{change_people, new_password};
use crate::attempts::{Budget, LoginAttempts};
use crate::session::{SignedSession, start_session};
use crate::totp;
use holdfast_api::login::{CODE_REQUIRED, LOG_IN, LogIn};
use holdfast_api::users::{
    CHANGE_PASSWORD, CREATE_TOTP_SECRET, ChangePassword, DISABLE_TOTP, DisableTotp, ENABLE_TOTP, EnableTotp,
    RecoveryCodes,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{CommandError, OneTimeCode, PeopleCommand, Totp, User, UserId};
use holdfast_events::{LoginFault, PeopleAction};
use holdfast_host::callers::now_seconds;
use holdfast_host::rejection::rejected;
use holdfast_host::request::{Context, Routes, passwords};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Instant;

/// The time steps whose codes this host has accepted while the cluster map could not record them.
#[derive(Default)]
pub(crate) struct UnrecordedSteps(Mutex<BTreeSet<(UserId, u64)>>);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(
            &LOG_IN,
            |ask| async move { Ok(personal_token(&ask.host, log_in(&ask.host, ask.body).await?).await) },
        )
        .on(&CHANGE_PASSWORD, |ask| change_password(ask.host, ask.body))
        .on(&CREATE_TOTP_SECRET, |ask| async move {
            Ok(totp::new_secret(&own_user_without_totp(&ask.host)?.name, &ask.host.shared.map().name))
        })
        .on(&ENABLE_TOTP, |ask| enable_totp(ask.host, ask.body))
        .on(&DISABLE_TOTP, |ask| disable_totp(ask.host, ask.body))
}

/// Starts a session. Without a majority it may only read, because this host's map may be outdated.
pub async fn log_in(cx: &Context, request: LogIn) -> Result<SignedSession, ApiError> {
    let unauthorized = |error: ApiError| match error.kind {
        ErrorKind::Invalid => ApiError { kind: ErrorKind::Unauthorized, ..error }.code("login-failed"),
        _ => error,
    };

    cx.shared.check_membership()?;
    let name = request.user.trim().to_ascii_lowercase();
    let user = check_password(cx, &name, request.password, "password").await.map_err(unauthorized)?;

    // Ask for a majority only if the login has all its factors. Otherwise it fails below, and asks for the code.
    let code = request.code.filter(|code| !code.is_empty());
    let is_complete = user.totp.is_none() || code.is_some();
    let has_majority = is_complete && cx.confirmed_map().await.is_ok();

    // The map may have been behind, and may now have another password or a second factor.
    let people = cx.accepted.people()?;
    let user = people.user_of(&user.person()).ok_or_else(|| rejected(CommandError::UserChanged))?;
    if let Some(totp) = &user.totp {
        let code = code.ok_or_else(|| {
            let event = PeopleAction::CodeRequested { user: user.name.clone() };
            cx.own_event().audit_login_step(&user.name, cx.caller().from, event);
            ApiError::new(ErrorKind::Unauthorized, "this login also needs a one-time code")
                .hint("enter the code from your authenticator app, or a recovery code")
                .code(CODE_REQUIRED)
                .field("code")
        })?;
        spend_code(cx, user, totp, &code, has_majority).await.map_err(unauthorized)?;
    }

    start_session(cx, user.person(), !has_majority)
}

/// Returns the user if the password is right. The error does not tell whether the user exists.
async fn check_password(cx: &Context, name: &str, password: String, field: &str) -> Result<User, ApiError> {
    let user = cx.accepted.people()?.user_named(name).cloned();
    let budgets = Budget::for_password(name, cx.caller().from);
    charge(cx, &budgets, user.as_ref(), "an admin can also run `holdfast web-console` on a host")?;
    let is_right = passwords::verify(password, user.as_ref().and_then(|it| it.password.clone())).await?;
    match user {
        Some(user) if is_right => {
            cx.state::<LoginAttempts>().lock().refund(&budgets);
            Ok(user)
        }
        user => {
            note_failure(cx, user.as_ref(), LoginFault::Password);
            Err(ApiError::new(ErrorKind::Invalid, "the user name or the password is wrong")
                .hint("try again, or ask an admin for a new password")
                .field(field))
        }
    }
}

/// Checks the one-time code or recovery code that a user has typed, and marks it as used. A step is the number of the
/// period for which an authenticator's code is valid.
async fn spend_code(
    cx: &Context,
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
    charge(cx, budget.as_slice(), Some(user), "a recovery code works at once")?;

    // Without a majority, the map cannot record a used step. This host then remembers it, until it is more than two
    // steps away.
    let is_new_here = |code: &OneTimeCode| {
        let OneTimeCode::Step(step) = *code else { return true };
        let unrecorded = cx.state::<UnrecordedSteps>();
        let mut steps = unrecorded.0.lock();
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
        note_failure(cx, Some(user), LoginFault::Code);
        cx.state::<LoginAttempts>().lock().note_wrong_code(Instant::now(), &user.name, cx.caller().from);
        return Err(wrong_code());
    };

    cx.state::<LoginAttempts>().lock().refund(budget.as_slice());
    if has_majority {
        change_people(cx, PeopleCommand::UseCode { user: user.person(), code }).await?;
    }
    if is_recovery {
        let left = totp.recovery_codes.len() - 1;
        cx.shared.events.record(PeopleAction::RecoveryCodeUsed { user: user.name.clone(), left });
    }
    Ok(())
}

fn charge(cx: &Context, budgets: &[Budget], user: Option<&User>, way_out: &str) -> Result<(), ApiError> {
    let charged = cx.state::<LoginAttempts>().lock().charge(Instant::now(), budgets);
    charged.map_err(|wait| {
        note_failure(cx, user, LoginFault::TooMany);
        ApiError::new(
            ErrorKind::TooManyRequests,
            "too many attempts have failed, so this one was not checked",
        )
        .hint(format!("try again in {} s; {way_out}", wait.as_secs() + 1))
    })
}

/// Records a failed login. It takes the known user instead of the typed name, which may be a misplaced password.
fn note_failure(cx: &Context, user: Option<&User>, fault: LoginFault) {
    let name = user.map(|user| user.name.as_str());
    let from = cx.caller().from;
    cx.state::<LoginAttempts>().lock().note_failure(Instant::now(), name, from);
    cx.own_event().login_failed(name, from, fault);
}

/// Returns the caller's record, if the caller may change it.
fn own_user(cx: &Context) -> Result<User, ApiError> {
    let people = cx.accepted.people()?;
    let login = cx.caller().login.as_ref();
    cx.caller().check_not_read_only()?;
    login.and_then(|login| people.user_of(&login.person)).cloned().ok_or_else(|| {
        ApiError::new(ErrorKind::Refused, format!("{} is not a local user", cx.caller().who))
            .hint("log in with `holdfast login`; an admin resets other users with `holdfast user set`")
    })
}

/// Refuses to replace a second factor, because a stolen session and the password would then be enough.
fn own_user_without_totp(cx: &Context) -> Result<User, ApiError> {
    Some(own_user(cx)?).filter(|user| user.totp.is_none()).ok_or_else(|| {
        ApiError::new(ErrorKind::Conflict, "you already have a second factor").hint("turn it off first")
    })
}

async fn change_password(cx: Context, request: ChangePassword) -> Result<(), ApiError> {
    let user = own_user(&cx)?;
    check_password(&cx, &user.name, request.old_password, "old_password").await?;
    let password = Some(new_password(&cx, &user.name, request.password).await?);
    change_people(&cx, PeopleCommand::ResetUser { user: user.person(), password, remove_totp: false })
        .await?;
    cx.own_event().audit_login(cx.caller(), PeopleAction::PasswordSet { user: user.name });
    Ok(())
}

async fn enable_totp(cx: Context, request: EnableTotp) -> Result<RecoveryCodes, ApiError> {
    let user = own_user_without_totp(&cx)?;
    check_password(&cx, &user.name, request.password, "password").await?;
    let (totp, codes) = totp::enrol(&request.secret, &request.code, now_seconds()).ok_or_else(wrong_code)?;
    set_totp(&cx, user, Some(totp)).await.map(|()| codes)
}

async fn disable_totp(cx: Context, request: DisableTotp) -> Result<(), ApiError> {
    let user = own_user(&cx)?;
    check_password(&cx, &user.name, request.password, "password").await?;
    let Some(totp) = &user.totp else { return Ok(()) };
    spend_code(&cx, &user, totp, &request.code, true).await?;
    set_totp(&cx, user, None).await
}

async fn set_totp(cx: &Context, user: User, totp: Option<Totp>) -> Result<(), ApiError> {
    let is_on = totp.is_some();
    let session = cx.caller().session_id;
    change_people(cx, PeopleCommand::SetTotp { user: user.person(), session, totp }).await?;
    cx.own_event().audit_login(cx.caller(), PeopleAction::TotpSet { user: user.name, is_on });
    Ok(())
}

fn wrong_code() -> ApiError {
    ApiError::new(ErrorKind::Invalid, "the code is wrong, or was already used")
        .hint("wait for the app's next code, and check that the app's device and the host have the same time")
        .field("code")
}
