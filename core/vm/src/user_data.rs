//! Checks an operator's user-data. cloud-init ignores what it cannot read, and leaves a guest without a login.
//!
//! Source: cloud-init's reference, "User-data formats"; Cloudbase-Init's reference, "Userdata"; the configuration
//! specifications of Ignition and Talos; Microsoft's "Unattended Windows Setup Reference".

use alloc::string::{String, ToString};
use holdfast_text::MARK;
use saphyr_parser::{Event, Parser};

const CLOUD_CONFIG: &str = "#cloud-config";
/// The beginnings of all formats except MIME, in lower case.
const HEADERS: [&str; 10] = [
    CLOUD_CONFIG,
    "#!",
    "#include",
    "#cloud-boothook",
    "#part-handler",
    "## template: jinja",
    "#ps1",
    "rem cmd",
    "<powershell>",
    "<script>",
];

/// The XML namespace of a Windows answer file.
const ANSWER_FILE_NAMESPACE: &str = "urn:schemas-microsoft-com:unattend";

/// The program in the guest that reads the user-data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserDataKind {
    CloudInit,
    Ignition,
    Talos,
    /// Windows Setup.
    AnswerFile,
}

/// The reason why cloud-init would ignore some user-data. No variant shows the content, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserDataError {
    #[error("the user-data is empty")]
    Empty,
    #[error(
        "the user-data has no header: its first line must be #cloud-config, or #! for a script, unless it is \
         Ignition's JSON, a Talos machine configuration or a Windows answer file"
    )]
    NoHeader,
    #[error("the user-data is not valid YAML: {reason}, in line {line}")]
    NotYaml { line: usize, reason: String },
    #[error("a #cloud-config must consist of lines such as `key: value`")]
    NotMapping,
    #[error("the user-data is not valid JSON in line {line}")]
    NotJson { line: usize },
    #[error("the script's lines end with CR alone, but must end with LF or CRLF")]
    CarriageReturns,
}

/// Removes a byte order mark and white space from the start of user-data, if the guest would stumble over them.
///
/// Everything else stays, because clients compare user-data by its digest. cloud-init converts the line ends of a script
/// itself, and YAML allows both kinds.
pub fn readable_user_data(text: &str) -> &str {
    let visible = text.trim_start_matches(MARK).trim_start();
    let is_marked_xml = text.strip_prefix(MARK).is_some_and(|rest| rest.starts_with('<'))
        && check_user_data(text) == Ok(UserDataKind::AnswerFile);
    let needs_clean_start =
        text.starts_with(MARK) || visible.starts_with("#!") || visible.starts_with("<?xml");
    if needs_clean_start && !is_marked_xml { visible } else { text }
}

/// Recognises the kind of user-data, and checks the syntax of YAML and JSON. Does not check their keys.
pub fn check_user_data(text: &str) -> Result<UserDataKind, UserDataError> {
    let lower = text.trim_start().to_ascii_lowercase();
    if lower.is_empty() {
        return Err(UserDataError::Empty);
    }
    if lower.split_whitespace().next() == Some(CLOUD_CONFIG) {
        return check_yaml(text).map(|()| UserDataKind::CloudInit);
    }
    if lower.starts_with("#!") && lower.lines().next().is_some_and(|first| first.contains('\r')) {
        return Err(UserDataError::CarriageReturns);
    }
    let is_mime =
        lower.lines().take_while(|line| !line.is_empty()).any(|line| line.starts_with("mime-version:"));
    if is_mime || HEADERS.iter().any(|header| lower.starts_with(header)) {
        return Ok(UserDataKind::CloudInit);
    }

    // XML may begin with a byte order mark.
    if lower.trim_start_matches(MARK).starts_with('<') && lower.contains(ANSWER_FILE_NAMESPACE) {
        return Ok(UserDataKind::AnswerFile);
    }
    if lower.starts_with('{') {
        let config: serde_json::Value =
            serde_json::from_str(text).map_err(|error| UserDataError::NotJson { line: error.line() })?;
        let is_ignition = config["ignition"]["version"].is_string();
        return is_ignition.then_some(UserDataKind::Ignition).ok_or(UserDataError::NoHeader);
    }
    if is_talos(text) {
        return check_yaml(text).map(|()| UserDataKind::Talos);
    }
    Err(UserDataError::NoHeader)
}

/// Returns true if the text has the top-level keys of a Talos machine configuration.
fn is_talos(text: &str) -> bool {
    let value_of = |key: &str| text.lines().find_map(|line| line.strip_prefix(key));
    value_of("machine:").is_some() && value_of("version:").is_some_and(|version| version.contains("v1alpha1"))
}

fn check_yaml(text: &str) -> Result<(), UserDataError> {
    let mut is_mapping = None;
    for event in Parser::new_from_str(text) {
        let (event, _) = event.map_err(|error| UserDataError::NotYaml {
            line: error.marker().line(),
            reason: error.info().to_string(),
        })?;
        match event {
            Event::MappingStart(..) => is_mapping = is_mapping.or(Some(true)),
            Event::SequenceStart(..) | Event::Scalar(..) => is_mapping = is_mapping.or(Some(false)),
            _ => {}
        }
    }
    if is_mapping == Some(false) { Err(UserDataError::NotMapping) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_cloud_init_reads_is_accepted() {
        for text in [
            "#cloud-config\nusers:\n  - name: ada\n    groups: [sudo]\nruncmd:\n- |\n  echo a: b: c\n",
            "\n#Cloud-Config\n",
            "#!/bin/sh\n\techo [",
            "#cloud-config-archive\n- type: text/x-shellscript\n",
            "## template: jinja\n#cloud-config\nhostname: {{ v1.x }}: a",
            "Content-Type: multipart/mixed; boundary=x\nMIME-Version: 1.0\n\n--x",
        ] {
            assert_eq!(check_user_data(text), Ok(UserDataKind::CloudInit), "{text}");
        }
        assert_eq!(check_user_data("#!/bin/sh\r\ntrue\r\n"), Ok(UserDataKind::CloudInit));
        assert_eq!(check_user_data("#!/bin/sh\rtrue\r"), Err(UserDataError::CarriageReturns));
        assert_eq!(check_user_data(" \n"), Err(UserDataError::Empty));
        assert_eq!(check_user_data("users:\n  - name: ada\n"), Err(UserDataError::NoHeader));
        assert_eq!(check_user_data("#cloud-config\n- ada\n"), Err(UserDataError::NotMapping));
        let broken = check_user_data("#cloud-config\nusers:\n\t- name: ada\n  keys: [unclosed\n");
        assert!(matches!(broken, Err(UserDataError::NotYaml { line: 3, .. })), "{broken:?}");
    }

    #[test]
    fn only_a_start_that_the_guest_cannot_read_is_removed() {
        let answers = "\u{feff}<unattend xmlns=\"urn:schemas-microsoft-com:unattend\"/>";
        for (text, readable) in [
            ("\u{feff}#cloud-config\r\na: b\r\n", "#cloud-config\r\na: b\r\n"),
            ("\u{feff}{}", "{}"),
            ("\u{feff}<powershell>", "<powershell>"),
            ("\r\n #!/bin/sh\r\n", "#!/bin/sh\r\n"),
            ("\n<?xml", "<?xml"),
            ("\n#cloud-config\n", "\n#cloud-config\n"),
            (answers, answers),
        ] {
            assert_eq!(readable_user_data(text), readable);
        }
    }

    #[test]
    fn the_data_of_other_systems_is_recognised_by_its_content() {
        for (text, expected) in [
            (r#"{"ignition": {"version": "3.4.0"}}"#, Ok(UserDataKind::Ignition)),
            ("{\n\"ignition\": ", Err(UserDataError::NotJson { line: 2 })),
            (r#"{"users": []}"#, Err(UserDataError::NoHeader)),
            ("variant: fcos\nversion: 1.5.0\n", Err(UserDataError::NoHeader)),
            ("# a\nversion: v1alpha1 # b\nmachine:\n  type: worker\n---\nkind: a\n", Ok(UserDataKind::Talos)),
            ("#!/bin/sh\ncat <<E\nversion: v1alpha1\nmachine:\nE\n", Ok(UserDataKind::CloudInit)),
            (
                "\u{feff}<unattend xmlns=\"urn:schemas-microsoft-com:unattend\"/>",
                Ok(UserDataKind::AnswerFile),
            ),
            ("<?xml version=\"1.0\"?><domain/>", Err(UserDataError::NoHeader)),
        ] {
            assert_eq!(check_user_data(text), expected, "{text}");
        }
    }
}
