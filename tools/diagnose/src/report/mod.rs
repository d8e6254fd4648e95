//! Human-readable report formats: terminal, HTML and the evidence pack.
//!
//! All are rendered only from [`crate::model::Report`], so they cannot disagree with `--json`.

pub mod chinese;
pub mod first_screen;
pub mod html;
pub(crate) mod lines;
pub mod pack;
pub mod terminal;
pub(crate) mod wrap;

/// The language of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Lang {
    /// English.
    #[default]
    En,
    /// Simplified Chinese.
    Zh,
}

impl Lang {
    /// Returns the text for this language.
    pub fn pick<'a>(self, en: &'a str, zh: &'a str) -> &'a str {
        match self {
            Lang::En => en,
            Lang::Zh => zh,
        }
    }
}
