//! Checks an operator's user-data. cloud-init ignores what it cannot read, and leaves a guest without a login.
//!
//! Source: cloud-init's reference, "User-data formats"; Cloudbase-Init's reference, "Userdata".

use alloc::string::{String, ToString};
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

/// The reason why cloud-init would ignore some user-data. No variant shows the content, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserDataError {
    #[error("the user-data is empty")]
    Empty,
    #[error("the user-data has no header: its first line must be #cloud-config, or #! for a script")]
    NoHeader,
    #[error("the user-data is not valid YAML: {reason}, in line {line}")]
    NotYaml { line: usize, reason: String },
    #[error("a #cloud-config must consist of lines such as `key: value`")]
    NotMapping,
}

/// Checks the header, and the syntax of a `#cloud-config`. Does not check its keys.
pub fn check_user_data(text: &str) -> Result<(), UserDataError> {
    let lower = text.trim_start().to_ascii_lowercase();
    if lower.is_empty() {
        return Err(UserDataError::Empty);
    }
    if lower.split_whitespace().next() == Some(CLOUD_CONFIG) {
        return check_cloud_config(text);
    }
    let is_mime =
        lower.lines().take_while(|line| !line.is_empty()).any(|line| line.starts_with("mime-version:"));
    if is_mime || HEADERS.iter().any(|header| lower.starts_with(header)) {
        Ok(())
    } else {
        Err(UserDataError::NoHeader)
    }
}

fn check_cloud_config(text: &str) -> Result<(), UserDataError> {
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
            assert_eq!(check_user_data(text), Ok(()), "{text}");
        }
        assert_eq!(check_user_data(" \n"), Err(UserDataError::Empty));
        assert_eq!(check_user_data("users:\n  - name: ada\n"), Err(UserDataError::NoHeader));
        assert_eq!(check_user_data("#cloud-config\n- ada\n"), Err(UserDataError::NotMapping));
        let broken = check_user_data("#cloud-config\nusers:\n\t- name: ada\n  keys: [unclosed\n");
        assert!(matches!(broken, Err(UserDataError::NotYaml { line: 3, .. })), "{broken:?}");
    }
}
