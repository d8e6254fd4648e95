//! Deserialisers for the fields of requests that clients fill from a person's file.
//!
//! A script puts a file into JSON as it is, with its byte order mark and the end of its line. The passwords of users and
//! of repositories are trimmed by their handlers, because existing ones may have such characters.

use holdfast_text::{MARK, trim};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

/// The type of a field that holds texts.
pub(crate) trait Texts {
    fn change_each(self, change: fn(&str) -> String) -> Self;
}

impl Texts for String {
    fn change_each(self, change: fn(&str) -> String) -> Self {
        change(&self)
    }
}

impl Texts for Option<String> {
    fn change_each(self, change: fn(&str) -> String) -> Self {
        self.as_deref().map(change)
    }
}

impl Texts for BTreeMap<String, String> {
    fn change_each(self, change: fn(&str) -> String) -> Self {
        self.into_iter().map(|(name, text)| (name, change(&text))).collect()
    }
}

/// Reads a secret or a URL without its byte order mark and the white space around it.
pub(crate) fn trimmed<'de, D: Deserializer<'de>, T: Texts + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(from)?.change_each(|text| trim(text).into()))
}

/// Reads PEM without byte order marks. Each of several joined files may have one, which would hide its certificate.
pub(crate) fn pem<'de, D: Deserializer<'de>, T: Texts + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(T::deserialize(from)?.change_each(|text| text.replace(MARK, "")))
}

#[cfg(test)]
mod tests {
    use crate::alarms::{AddAlarmTarget, ChangeAlarmTarget};
    use crate::backups::{AddBackupTarget, ChangeBackupTarget};
    use crate::certificate::SetCertificate;
    use crate::imports::ImportVms;
    use crate::login_providers::{AddLoginProvider, SetLoginProvider};
    use serde::{Serialize, de::DeserializeOwned};
    use serde_json::{Value, json};

    /// Asserts that a request stays the same if each text `"?"` in it becomes `saved`.
    fn assert_same<T: Serialize + DeserializeOwned>(request: Value, saved: &str) {
        let read = |text: &str| json!(serde_json::from_str::<T>(text).unwrap());
        let clean = request.to_string();
        assert_eq!(read(&clean.replace("\"?\"", &json!(saved).to_string())), read(&clean));
    }

    #[test]
    fn a_field_from_a_windows_file_is_read_like_a_clean_one() {
        let secret = "\u{feff} ? \r\n";
        for via in [
            json!({"mail": {"server": "a", "password": "?", "from": "a@b", "to": []}}),
            json!({"webhook": {"url": "?", "secret": "?"}}),
            json!({"chat": {"url": "?"}}),
            json!({"alertmanager": {"url": "?"}}),
        ] {
            assert_same::<AddAlarmTarget>(json!({"name": "a", "via": via}), secret);
        }
        assert_same::<ChangeAlarmTarget>(json!({"url": "?", "password": "?", "secret": "?"}), secret);
        assert_same::<AddBackupTarget>(json!({"location": "/a", "credentials": {"secret-key": "?"}}), secret);
        assert_same::<ChangeBackupTarget>(json!({"credentials": {"rest-password": "?"}}), secret);
        assert_same::<ImportVms>(json!({"password": "?", "ssh_key": "?", "fingerprint": "?"}), secret);
        let provider = json!({"name": "a", "issuer": "b", "client_id": "c", "client_secret": "?"});
        assert_same::<AddLoginProvider>(provider, secret);
        assert_same::<SetLoginProvider>(json!({"client_secret": "?"}), secret);

        let joined = "\u{feff}?\u{feff}";
        assert_same::<SetCertificate>(json!({"name": "a", "chain": "?", "key": "?"}), joined);
        assert_same::<SetLoginProvider>(json!({"ca": "?"}), joined);
    }
}
