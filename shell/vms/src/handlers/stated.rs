//! Describes the settings of a request in words, for a VM's history.

use holdfast_api::size::show;
use serde_json::Value;

/// Lists the values that a request states, as in "CPUs to 2, memory to 4 GiB".
pub(super) fn stated(request: &impl serde::Serialize) -> String {
    let fields = serde_json::to_value(request).unwrap_or_default();
    let given = fields.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let mut given = Vec::from_iter(given);
    given.sort_by_key(|(field, _)| *field);
    Vec::from_iter(given.iter().map(|(field, value)| format!("{} to {}", noun(field), words(field, value))))
        .join(", ")
}

fn noun(field: &str) -> String {
    match field {
        "after" => "predecessors".into(),
        "ready" => "readiness".into(),
        "boot" => "boot order".into(),
        "cdroms" => "CD-ROMs".into(),
        "cpu" => "CPU model".into(),
        "cpus" => "CPUs".into(),
        "secure_boot" => "Secure Boot".into(),
        "iops_limit" => "IOPS limit".into(),
        "tpm" => "TPM".into(),
        "uefi" => "UEFI".into(),
        "windows" => "Windows mode".into(),
        _ => field.trim_end_matches("_seconds").replace('_', " "),
    }
}

fn words(field: &str, value: &Value) -> String {
    match (value, value.as_u64()) {
        (_, Some(bytes)) if matches!(field, "memory" | "physical_block_size") => show(bytes),
        (_, Some(0)) if field.ends_with("_limit") => "none".into(),
        (_, Some(bytes)) if field == "bandwidth_limit" => format!("{}/s", show(bytes)),
        (_, Some(seconds)) if field.ends_with("_seconds") => format!("{seconds} s"),
        (Value::Bool(true), _) => "on".into(),
        (Value::Bool(false), _) => "off".into(),
        (Value::String(text), _) => text.clone(),
        (Value::Array(items), _) if items.is_empty() => "none".into(),
        (Value::Array(items), _) => Vec::from_iter(items.iter().map(|item| words(field, item))).join(" and "),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::stated;
    use serde_json::json;

    #[test]
    fn settings_are_listed_in_words_and_with_units() {
        let request = json!({"memory": 160 << 20, "cdroms": ["tiny", "drivers"], "cpus": null});
        assert_eq!(stated(&request), "CD-ROMs to tiny and drivers, memory to 160 MiB");
        let request = json!({"cdroms": [], "high_availability": false});
        assert_eq!(stated(&request), "CD-ROMs to none, high availability to off");
        let request = json!({"iops_limit": 0, "bandwidth_limit": 20 << 20});
        assert_eq!(stated(&request), "bandwidth limit to 20 MiB/s, IOPS limit to none");
    }
}
