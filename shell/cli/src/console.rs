//! `holdfast web-console`.

use crate::api_token::RoleArg;
use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Args;
use holdfast_api::login::{CREATE_LOGIN_LINK, CreateLoginLink, LINK_SECONDS};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;

/// Print a single-use login link for the web console
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast web-console
  holdfast web-console --qr                    # for a phone
  holdfast web-console --role viewer
  holdfast web-console --json | jq -r .url

Every host serves the console on its API port. The cluster signs the certificate itself, so a
browser warns about it once, unless you install your own with `holdfast certificate set`.")]
pub struct Console {
    /// Role of the console session [default: your own role]
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// Also print the link as a QR code
    #[arg(long)]
    qr: bool,
}

/// Escape sequence for black on white. Some cameras cannot scan a QR code in other colours.
const BLACK_ON_WHITE: &str = "\x1b[30;107m";
const RESET_COLOURS: &str = "\x1b[0m";

impl Console {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let request = CreateLoginLink { role: self.role.map(Into::into) };
        let link = context.send(&CREATE_LOGIN_LINK, (), &request)?;
        if context.json() {
            return output::json(&link);
        }
        if self.qr {
            output::line(&render_qr_code(&link.url))?;
        }
        output::line(&format!(
            "{}\nThis link logs you in once, within {} minutes, with the role {}.",
            link.url,
            LINK_SECONDS / 60,
            output::api_name(&link.role)
        ))?;
        link.direct_url
            .map_or(Ok(()), |url| output::line(&format!("If that name does not answer, use {url}")))
    }
}

/// Renders `text` as a QR code (ISO/IEC 18004), two rows per line. Returns an empty string if the text is too
/// long.
pub fn render_qr_code(text: &str) -> String {
    let Ok(code) = QrCode::new(text) else { return String::new() };
    let code = code.render::<Dense1x2>().build();
    code.lines().map(|line| format!("{BLACK_ON_WHITE}{line}{RESET_COLOURS}")).collect::<Vec<_>>().join("\n")
}
