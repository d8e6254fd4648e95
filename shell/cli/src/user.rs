//! `holdfast user`.

use crate::api_token::RoleArg;
use crate::credential::{creator_text, remove_and_report};
use crate::failure::Failure;
use crate::global::Context;
use crate::login::{ENROL_ADVICE, code, must_enrol, secret};
use crate::{grant, output, value};
use clap::{ArgGroup, Subcommand};
use holdfast_api::login::ME;
use holdfast_api::trust::TRUST;
use holdfast_api::users::{
    self, ADD_USER, AddUser, CHANGE_PASSWORD, CHANGE_USER, CREATE_TOTP_SECRET, ChangePassword, ChangeUser,
    DELETE_USER, DISABLE_TOTP, DisableTotp, ENABLE_TOTP, EnableTotp, USER, USERS,
};
use holdfast_api::{ApiError, ErrorKind};
use std::io::{Write, stderr};
use std::path::PathBuf;

/// Manage local users, who log in with a password
#[derive(Subcommand)]
pub enum User {
    /// Add a user; the command asks for the password, and refuses a weak one
    #[command(after_help = "Examples:
  holdfast user add alice --role admin
  holdfast user add bob --role operator --tag office --password-file password")]
    Add {
        /// User name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        name: String,
        /// The user's role; `holdfast grant add` gives further ones [default: $role]
        #[arg(long, value_enum)]
        role: Option<RoleArg>,
        /// Limit the role to the virtual machines with this tag
        #[arg(long, value_parser = value::name)]
        tag: Option<String>,
        /// Read the password from this file
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// List the users with their roles
    #[command(after_help = "Examples:
  holdfast user ls
  holdfast --json user ls | jq -r '.[] | select(.has_totp | not).name'")]
    Ls,
    /// Show one user
    #[command(after_help = "Examples:\n  holdfast user show alice")]
    Show {
        /// User name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Reset a user's password or second factor, and end their sessions
    #[command(group(ArgGroup::new("change").required(true).multiple(true)))]
    #[command(after_help = "Examples:
  holdfast user set bob --ask-password
  holdfast user set bob --remove-totp

`holdfast grant` changes roles.")]
    Set {
        /// User name
        #[arg(value_parser = value::object)]
        name: String,
        /// Ask for a new password
        #[arg(long, group = "change", conflicts_with = "password_file")]
        ask_password: bool,
        /// Read a new password from this file
        #[arg(long, value_name = "FILE", group = "change")]
        password_file: Option<PathBuf>,
        /// Remove the second factor and its recovery codes
        #[arg(long, group = "change")]
        remove_totp: bool,
    },
    /// Remove a user, end their sessions and join tokens, and show the other credentials that they have created
    #[command(after_help = "Examples:\n  holdfast user rm bob")]
    Rm {
        /// User name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Change your own password, after `holdfast login`
    #[command(after_help = "Examples:\n  holdfast user change-password --connect hf.example.org")]
    ChangePassword {
        /// Read the current password from this file
        #[arg(long, value_name = "FILE")]
        old_password_file: Option<PathBuf>,
        /// Read the new password from this file
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Protect your own login with the codes of an authenticator app, after `holdfast login`
    #[command(after_help = "Examples:\n  holdfast user enable-totp --connect hf.example.org")]
    EnableTotp {
        /// Read your password from this file
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Turn off your own second factor, after `holdfast login`
    #[command(after_help = "Examples:\n  holdfast user disable-totp --connect hf.example.org")]
    DisableTotp {
        /// Read your password from this file
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
}

impl User {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Add { name, role, tag, password_file } => {
                let role = role.map(Into::into).unwrap_or_default();
                let password = new_password(password_file)?;
                add(context, &AddUser { name, password, role, tag })
            }

            Self::Ls => {
                let all = context.all_pages(&USERS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let empty = "No users; `holdfast user add NAME --role admin` adds one.";
                output::table(COLUMNS, all.iter().map(row).collect(), empty)
            }

            Self::Show { name } => {
                let user = context.ask(&USER, &name)?;
                let more =
                    [("created", output::time(user.created_ms)), ("creator", creator_text(&user.created_by))];
                output::record(context.json(), &user, COLUMNS, row(&user), &more)
            }

            Self::Set { name, ask_password, password_file, remove_totp } => {
                let password = (ask_password || password_file.is_some()).then(|| new_password(password_file));
                let request = ChangeUser { password: password.transpose()?, remove_totp };
                let user = context.send(&CHANGE_USER, &name, &request)?;
                output::done(
                    context.json(),
                    &user,
                    &format!("User {name} is changed, and must log in again."),
                )
            }

            Self::Rm { name } => {
                let warning = grant::last_admin_warning(&context.ask(&USER, &name)?.grants);
                let asking = context.about(&name, warning.trim_start());
                remove_and_report(context, &format!("User {name} is removed.{warning}"), || {
                    asking.ask(&DELETE_USER, &name)
                })
            }

            Self::ChangePassword { old_password_file, password_file } => {
                let old_password = secret(old_password_file, "Current password", "--old-password-file")?;
                let request = ChangePassword { old_password, password: new_password(password_file)? };
                let done = context.send(&CHANGE_PASSWORD, (), &request)?;
                output::done(context.json(), &done, "Your password is changed. Log in again.")
            }

            Self::EnableTotp { password_file } => enable_totp(context, password_file),
            Self::DisableTotp { password_file } => {
                let password = secret(password_file, "Password", "--password-file")?;
                let done = context.send(&DISABLE_TOTP, (), &DisableTotp { password, code: code()? })?;
                let next = if must_enrol(&context.ask(&ME, ())?) { ENROL_ADVICE } else { "" };
                output::done(context.json(), &done, &format!("Your second factor is off.{next}"))
            }
        }
    }
}

fn add(context: &Context, request: &AddUser) -> Result<(), Failure> {
    let authority = context.ask(&TRUST, ())?.authority;
    let user = context.send(&ADD_USER, (), request)?;
    let [name, roles, _] = row(&user);
    let text = format!(
        "User {name} has the role {roles}, and can log in to the web console. On a workstation:\n  \
         holdfast login {name} --connect HOST --fingerprint {}",
        output::or_dash(authority)
    );
    output::done(context.json(), &user, &text)
}

fn enable_totp(context: &Context, password_file: Option<PathBuf>) -> Result<(), Failure> {
    let new = context.ask(&CREATE_TOTP_SECRET, ())?;
    let password = secret(password_file, "Password", "--password-file")?;
    let picture = crate::console::render_qr_code(&new.url);
    let typed = output::printable(&new.secret);
    writeln!(stderr(), "{picture}\nScan this with your authenticator app, or enter the secret {typed}")
        .map_err(Failure::Output)?;
    let codes =
        context.send(&ENABLE_TOTP, (), &EnableTotp { password, secret: new.secret, code: code()? })?;
    let text = format!(
        "{}\nYour second factor is on. Each recovery code above replaces the app once. Save them now; they are \
         not shown again.",
        codes.recovery_codes.join("\n")
    );
    output::done(context.json(), &codes, &text)
}

fn new_password(file: Option<PathBuf>) -> Result<String, Failure> {
    if let Some(password) = value::read_secret(file.as_deref())? {
        return Ok(password);
    }

    let password = secret(None, "New password", "--password-file")?;
    if password != secret(None, "Repeat it", "--password-file")? {
        let what = "the two passwords differ, so nothing was changed";
        return Err(ApiError::new(ErrorKind::Invalid, what).hint("try again").into());
    }
    Ok(password)
}

const COLUMNS: [&str; 3] = ["USER", "ROLES", "LOGIN"];

fn row(user: &users::User) -> [String; 3] {
    let roles = user.grants.iter().map(grant::role_text).reduce(|all, next| format!("{all}, {next}"));
    let login = match (user.has_password, user.has_totp) {
        (false, _) => "needs a new password".into(),
        (true, false) if user.must_enrol => "must enrol a second factor".into(),
        (true, false) => "password".into(),
        (true, true) => format!("password and code (recovery codes: {})", user.recovery_codes),
    };
    [user.name.clone(), output::or_dash(roles), login]
}
