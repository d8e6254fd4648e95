//! Attaches this terminal to a VM console. Input passes through unchanged, output is filtered, and Ctrl-] detaches.
//! Also asks for passwords.

mod filter;

use crate::failure::Failure;
use holdfast_api::console::Console;
use holdfast_api::{ApiError, ErrorKind};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, isatty, tcgetattr, tcsetattr};
use std::io::{self, BufRead, Write};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The key that detaches from the console: Ctrl-], as in telnet and virsh.
const DETACH_KEY: u8 = 0x1d;
const CTRL_C: u8 = 0x03;

/// A guard for a terminal mode that restores the previous settings on drop.
struct ModeGuard(Option<Termios>);

impl ModeGuard {
    fn enter(change: fn(&mut Termios)) -> Result<Self, Failure> {
        let input = io::stdin();
        if !isatty(&input) {
            return Ok(Self(None));
        }
        let failed = |e: rustix::io::Errno| Failure::Output(e.into());
        let before = tcgetattr(&input).map_err(failed)?;
        let mut mode = before.clone();
        change(&mut mode);
        tcsetattr(&input, OptionalActions::Now, &mode).map_err(failed)?;
        Ok(Self(Some(before)))
    }
}

impl Drop for ModeGuard {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            // The terminal may have closed; ignore the error.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Asks for a line without showing it. Returns `None` if there is no terminal.
pub fn ask_secret(prompt: &str) -> Result<Option<String>, Failure> {
    let hidden = ModeGuard::enter(|mode| {
        // Ctrl-C ends the line instead of the process, which would leave the echo off.
        mode.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        mode.special_codes[SpecialCodeIndex::VEOL] = CTRL_C;
    })?;
    if hidden.0.is_none() {
        return Ok(None);
    }
    write!(io::stderr(), "{prompt}: ").map_err(Failure::Output)?;
    let mut input = io::stdin().lock();
    let line = input.fill_buf().unwrap_or_default().to_vec();
    input.consume(line.len());
    writeln!(io::stderr()).map_err(Failure::Output)?;
    match line.strip_suffix(b"\n") {
        Some(secret) => Ok(Some(String::from_utf8_lossy(secret).into_owned())),
        None => Err(ApiError::new(ErrorKind::Refused, "you did not answer, so nothing was changed").into()),
    }
}

/// Relays between the terminal and a console until the console closes or the user detaches. Exits the process
/// on success.
pub async fn attach(console: Console) -> Result<(), Failure> {
    let raw = ModeGuard::enter(Termios::make_raw)?;
    let (mut from_console, mut to_console) = tokio::io::split(console);

    let showing = async {
        let mut out = tokio::io::stdout();
        let mut piece = vec![0; 16 << 10];
        let mut filter = filter::Filter::default();
        while let Ok(count @ 1..) = from_console.read(&mut piece).await {
            out.write_all(&filter.pass(&piece[..count])).await?;
            out.flush().await?;
        }
        io::Result::Ok(())
    };

    let typing = async {
        let mut input = tokio::io::stdin();
        let mut piece = vec![0; 1024];
        while let Ok(count @ 1..) = input.read(&mut piece).await {
            let keys = &piece[..count];
            let detach_at = keys.iter().position(|key| *key == DETACH_KEY);
            to_console.write_all(&keys[..detach_at.unwrap_or(count)]).await?;
            to_console.flush().await?;
            if detach_at.is_some() {
                return io::Result::Ok(());
            }
        }
        // Stdin has ended, for example because it was a pipe. Never complete this future, so that the
        // `select!` below keeps showing console output.
        std::future::pending().await
    };

    let ended = tokio::select! {
        ended = showing => ended,
        ended = typing => ended,
    };
    drop(raw);

    // End with `process::exit` instead of returning. Otherwise the runtime's shutdown would wait for the
    // pending read of stdin until a key is pressed.
    ended.map_err(Failure::Output)?;
    crate::output::line("")?;
    std::process::exit(0)
}
