//! `holdfast console`.

use crate::api_token::RoleArg;
use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Args;
use holdfast_api::login::{CreateLoginLink, LINK_SECONDS};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;

/// Print a link that opens the web console, once
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast console
  holdfast console --qr                    # for a phone
  holdfast console --role viewer
  holdfast console --json | jq -r .url

Every node serves the console, at the port of its API. Its certificate is the cluster's own: browsers ask about it once.")]
pub struct Console {
    /// What may be done there [default: what you may do]
    #[arg(long, value_enum)]
    role: Option<RoleArg>,
    /// Draw the link, for the camera of a phone
    #[arg(long)]
    qr: bool,
}

/// Black on white, whatever the terminal's own colours are: some cameras take nothing else.
const BLACK_ON_WHITE: &str = "\x1b[30;107m";
const RESET_COLOURS: &str = "\x1b[0m";

impl Console {
    /// Runs it.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let request = CreateLoginLink { role: self.role.map(Into::into) };
        let link = context.call(|c| async move { c.create_login_link(&request).await })?;
        if context.json() {
            return output::json(&link);
        }
        if self.qr {
            output::line(&render_qr_code(&link.url))?;
        }
        output::line(&format!(
            "{}\nIt lets one browser in, once, within {} minutes, with the role {}.",
            link.url,
            LINK_SECONDS / 60,
            output::api_name(&link.role)
        ))
    }
}

/// A text as a QR code (ISO/IEC 18004), two of its rows in a line. Empty: it is too long for one.
fn render_qr_code(text: &str) -> String {
    let Ok(code) = QrCode::new(text) else { return String::new() };
    let code = code.render::<Dense1x2>().build();
    code.lines().map(|line| format!("{BLACK_ON_WHITE}{line}{RESET_COLOURS}")).collect::<Vec<_>>().join("\n")
}
