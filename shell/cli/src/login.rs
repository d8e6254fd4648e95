//! `holdfast login` and `holdfast logout`, and the file that keeps a login for each value of `--connect`.
//!
//! The file holds a token, which begins with the cluster's fingerprint. After a logout, only the fingerprint stays.
//! A password is never sent to a host that does not match the fingerprint.

use crate::failure::Failure;
use crate::global::Context;
use crate::remote::Remote;
use crate::{output, terminal, value};
use clap::Args;
use holdfast_api::login::{CODE_REQUIRED, LOG_IN, LOG_OUT, LogIn, ME, Me};
use holdfast_api::{ApiError, Client, ErrorKind};
use holdfast_net::CaPin;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::{env, fs, io};

pub const ENROL_ADVICE: &str = "\nThis cluster requires a second factor. Run `holdfast user enable-totp` with the same \
    --connect; other commands are refused until then.";

/// Log in from a workstation; commands with the same --connect then act as you for eight hours
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast login alice --connect hf.example.org
  holdfast login --provider corp --connect hf.example.org

The first login with a password needs --fingerprint. The token is stored in ~/.config/holdfast.")]
pub struct Login {
    /// Your user name
    #[arg(required_unless_present = "provider")]
    user: Option<String>,
    /// The fingerprint of the cluster's authority, from `holdfast trust show`; it is remembered
    #[arg(long, value_name = "SHA256")]
    fingerprint: Option<CaPin>,
    /// Read the password from this file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Log in at this login provider with a browser, and paste the token that it shows
    #[arg(long, value_parser = value::name, conflicts_with_all = ["user", "password_file"])]
    provider: Option<String>,
}

/// End your login on all hosts, and delete its token
#[derive(Args)]
#[command(after_help = "Examples:\n  holdfast logout --connect hf.example.org")]
pub struct Logout {}

impl Login {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let remote = context.remote()?;
        let pin = self.fingerprint.or(fingerprint(&load(remote)?).parse().ok());
        let token = match &self.provider {
            Some(name) => hidden_line(&format!("Open https://{remote}/login/oidc/{name}?token=true\nToken"))?,
            None => self.with_password(context, remote, pin)?,
        };
        let client = Client::with_token(remote.address()?, &token).map_err(|_| {
            ApiError::new(ErrorKind::Invalid, "this is not a token").hint("copy all of it from the browser")
        })?;
        // Refuse an unexpected fingerprint, because the saved token decides which cluster receives the next password.
        if pin.is_some() && pin != fingerprint(&token).parse().ok() {
            let what = format!("this token has another fingerprint than the one expected for {remote}");
            let hint = "after a trust reset, give --fingerprint; `holdfast trust show` on a host prints it";
            return Err(ApiError::new(ErrorKind::Refused, what).hint(hint).into());
        }
        let me = context.block_on(async { Ok(client.ask(&ME, ()).await?) })?;
        save(remote, &token)?;
        let until = me.until_ms.map(|at| format!(" until {}", output::time(at))).unwrap_or_default();
        let limit = if me.is_read_only { " You can only read, because there is no majority." } else { "" };
        let next = if must_enrol(&me) { ENROL_ADVICE } else { "" };
        output::done(context.json(), &me, &format!("You are logged in as {}{until}.{limit}{next}", me.actor))
    }

    fn with_password(
        self,
        context: &Context,
        remote: &Remote,
        pin: Option<CaPin>,
    ) -> Result<String, Failure> {
        let pin = pin.ok_or_else(|| {
            ApiError::new(
                ErrorKind::Invalid,
                format!("{remote} must be verified before it gets your password"),
            )
            .hint("give --fingerprint; `holdfast trust show` on a host prints it as the authority")
        })?;
        let client = Client::without_token(remote.address()?, pin);
        context.block_on(async {
            client.connect().await?;
            let password = secret(self.password_file, "Password", "--password-file")?;
            let request = LogIn { user: self.user.unwrap_or_default(), password, code: None };
            let answer = match client.send(&LOG_IN, (), &request).await {
                Err(error) if &*error.code == CODE_REQUIRED => {
                    client.send(&LOG_IN, (), &LogIn { code: Some(code()?), ..request }).await
                }
                answer => answer,
            };
            Ok(answer?.token)
        })
    }
}

impl Logout {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let remote = context.remote()?;
        let client = saved_client(remote);
        // Delete the token first, because the cluster may not answer.
        save(remote, fingerprint(&load(remote)?))?;
        let done = context.block_on(async {
            match client?.ask(&LOG_OUT, ()).await {
                Err(error) if error.kind != ErrorKind::Unauthorized => Err(error
                    .hint("the token is deleted here, but a copy would work until it expires")
                    .into()),
                done => Ok(done.unwrap_or_default()),
            }
        })?;
        output::done(context.json(), &done, "You are logged out.")
    }
}

pub fn must_enrol(me: &Me) -> bool {
    me.user.as_ref().is_some_and(|user| user.must_enrol)
}

/// Returns a client with the token of the last login at `remote`.
pub fn saved_client(remote: &Remote) -> Result<Client, Failure> {
    let token = Some(load(remote)?).filter(|text| text != fingerprint(text)).ok_or(Failure::NoTokenFile)?;
    Client::with_token(remote.address()?, &token).map_err(|_| Failure::NoTokenFile)
}

/// Reads an existing password from `file`, which `option` names, or else asks for it.
pub fn secret(file: Option<PathBuf>, prompt: &str, option: &str) -> Result<String, Failure> {
    let secret = if file.is_some() {
        value::read_existing_password(file.as_deref())
    } else {
        terminal::ask_secret(prompt)
    };
    secret?.ok_or_else(|| {
        let what = "there is no terminal to ask for the password";
        ApiError::new(ErrorKind::Invalid, what).hint(format!("give {option}")).into()
    })
}

pub fn code() -> Result<String, Failure> {
    hidden_line("One-time code")
}

/// Asks for a line on the terminal, or else reads it from the standard input.
fn hidden_line(prompt: &str) -> Result<String, Failure> {
    let line = terminal::ask_secret(prompt)?.or_else(|| io::stdin().lines().next()?.ok());
    Ok(holdfast_text::trim(&line.unwrap_or_default()).to_owned())
}

fn fingerprint(saved: &str) -> &str {
    saved.split_once('.').map_or(saved, |(fingerprint, _)| fingerprint)
}

fn folder() -> Option<PathBuf> {
    let chosen = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(chosen.or_else(|| Some(env::home_dir()?.join(".config")))?.join("holdfast"))
}

/// Returns the saved text, which is empty before the first login.
fn load(remote: &Remote) -> Result<String, Failure> {
    let Some(path) = folder().map(|folder| folder.join(remote.to_string())) else { return Ok(String::new()) };
    match fs::read_to_string(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Failure::File { path, source }),
        text => Ok(text.unwrap_or_default()),
    }
}

fn save(remote: &Remote, text: &str) -> Result<(), Failure> {
    let failed = |reason: String| {
        ApiError::new(ErrorKind::Refused, format!("cannot store the login: {reason}"))
            .hint("set XDG_CONFIG_HOME to a folder of your own")
    };
    let folder = folder().ok_or_else(|| failed("you have no home directory".into()))?;
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    created
        .and_then(|()| holdfast_atomic::write(&folder.join(remote.to_string()), text.as_bytes(), 0o600))
        .map_err(|error| failed(format!("{}: {error}", folder.display())).into())
}
