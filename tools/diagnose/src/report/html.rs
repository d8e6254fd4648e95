//! The report as one HTML file, with a zoomable timeline per host, the causal graph, and links from claims to
//! log lines.
//!
//! The page uses no network and no external files. Content from the bundle is always inserted as text, never
//! as markup.

use super::Lang;
use crate::model::Report;

const PAGE: &str = include_str!("page.html");

/// Returns the HTML page with the report embedded as JSON.
pub fn render(report: &Report, lang: Lang) -> Result<String, serde_json::Error> {
    let json = serde_json::to_string(report)?;
    // Escape `<`, so that `</script>` or `<!--` in a log line cannot break the script element that holds the
    // JSON.
    let safe = json.replace('<', "\\u003c").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029");
    let page = PAGE.replace("%LANG%", lang.pick("en", "zh"));
    Ok(page.replacen("%DATA%", &safe, 1))
}

#[cfg(test)]
mod tests {
    use crate::model::{NoticeOut, Report, Summary};

    #[test]
    fn a_log_line_cannot_leave_the_data_block() {
        let hostile = "</script><script>alert(1)</script>";
        let summary = Summary { headline: hostile.into(), ..Summary::default() };
        let notices = vec![NoticeOut { path: hostile.into(), kind: String::new(), detail: String::new() }];
        let report = Report { summary, notices, ..Report::default() };
        let page = super::render(&report, super::Lang::En).expect("plain data");
        assert!(!page.contains("alert(1)</script>"));
        assert_eq!(page.matches("</script>").count(), 2);
        let asked = page.replace("http://www.w3.org/2000/svg", "");
        assert!(!asked.contains("http://") && !asked.contains("https://") && !asked.contains("src="));
    }
}
