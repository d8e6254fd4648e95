//! Hides the locations of backup targets from callers whose roles are all limited to tags (docs/design/security.md#audit-trail).
//!
//! An error of a repository names its location, and travels on as text in tasks, alarms, events and explanations. Every
//! response to such a caller therefore passes this filter. A text ends at the location, because the cause that follows
//! often names the server again.

use super::Context;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The field with a user's own text, which a client may send back.
const NOTE: &str = "note";

struct Target {
    name: String,
    location: String,
}

impl Target {
    /// Returns the position of the location. A folder such as `/backup` must not be found in `/v1/backup-targets`.
    fn find_in(&self, text: &str) -> Option<usize> {
        let is_in_name = |c: char| c.is_alphanumeric() || "-_".contains(c);
        text.match_indices(&self.location).map(|(at, _)| at).find(|at| {
            !text[..*at].ends_with(is_in_name) && !text[at + self.location.len()..].starts_with(is_in_name)
        })
    }
}

fn shorten(value: &mut Value, targets: &[Target]) {
    match value {
        Value::String(text) => {
            let found = targets.iter().filter_map(|it| Some((it.find_in(text)?, it)));
            // The location of one target may begin with that of another.
            if let Some((at, target)) =
                found.min_by_key(|(at, it)| (*at, std::cmp::Reverse(it.location.len())))
            {
                text.replace_range(
                    at..,
                    &format!("backup target {}; ask an admin for the details", target.name),
                );
            }
        }
        Value::Array(all) => all.iter_mut().for_each(|it| shorten(it, targets)),
        Value::Object(all) => {
            all.iter_mut().filter(|(field, _)| *field != NOTE).for_each(|(_, it)| shorten(it, targets))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

impl Context {
    fn hides_locations(&self) -> bool {
        self.limit().is_some() && self.caller().rights.cluster_role().is_none()
    }

    /// Returns `json` without the locations that the caller may not see.
    pub(crate) fn json_without_locations(&self, json: String) -> String {
        if !self.hides_locations() {
            return json;
        }

        let map = self.shared.map();
        let all = map.backup_targets.iter();
        let all = all.map(|(name, it)| Target {
            name: name.clone(),
            location: it.location.trim_end_matches('/').into(),
        });
        let is_named = |target: &Target| {
            let quoted = Value::from(target.location.as_str()).to_string();
            !target.location.is_empty() && json.contains(&quoted[1..quoted.len() - 1])
        };
        let named = Vec::from_iter(all.filter(is_named));
        if named.is_empty() {
            return json;
        }

        let mut value = serde_json::from_str(&json).unwrap_or_default();
        shorten(&mut value, &named);
        value.to_string()
    }

    /// Returns `value` without the locations that the caller may not see. A list needs this before it is searched or
    /// sorted, because the matches would otherwise spell a location out.
    pub fn without_locations<T: Serialize + DeserializeOwned>(&self, value: T) -> T {
        if !self.hides_locations() {
            return value;
        }
        // The API's types hold only plain fields, so both conversions succeed.
        let json = self.json_without_locations(serde_json::to_string(&value).unwrap_or_default());
        serde_json::from_str(&json).unwrap_or(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_text_ends_at_a_location_but_not_at_a_longer_name() {
        let targets = [("nas", "/backup"), ("tape", "/backup/old"), ("far", "rest:https://vault:8000")]
            .map(|(name, location)| Target { name: name.into(), location: location.into() });
        let at = |name| format!("failed at backup target {name}; ask an admin for the details");
        for (text, shown) in [
            ("failed at rest:https://vault:8000: cannot resolve vault", at("far")),
            ("failed at /backup/data/0a: no space", at("nas")),
            ("failed at /backup/old: no space", at("tape")),
            ("/v1/backup-targets/nas/backups", "/v1/backup-targets/nas/backups".into()),
        ] {
            let mut value = json!({"items": [{"error": text, "note": text}]});
            shorten(&mut value, &targets);
            assert_eq!(value, json!({"items": [{"error": shown, "note": text}]}));
        }
    }
}
