//! Words the refusals of a VM's creation for an import, which has other options than `POST /v1/vms`.

use holdfast_api::{ApiError, ErrorKind};

const IF_MOVED: &str = "if it has moved here already, leave it out with `except`";

/// Replaces hints that apply only to the creation of a VM with hints that apply to an import.
pub fn with_import_hint(error: ApiError) -> ApiError {
    let old = error.hint.clone().unwrap_or_default();
    let (hint, field) = match (error.kind, error.field.as_deref(), &*error.code) {
        (ErrorKind::Conflict, Some("uuid" | "mac"), _) | (_, _, "uuid-taken") => {
            (format!("{IF_MOVED}; only a second copy needs `new_identity`"), Some("new_identity"))
        }
        (_, Some("mac"), _) => {
            ("use `new_identity`, or leave that interface out with `without`".into(), Some("new_identity"))
        }
        (_, _, "name-taken") => (format!("{IF_MOVED}; otherwise give it another name with `name`"), Some("name")),
        (_, _, "bad-name") => ("choose another `name`, or other `tags`".into(), None),
        (_, Some(field @ ("cpus" | "memory" | "copies")), "bad-vm" | "bad-copies") => {
            let hint = format!("choose another number with `{field}`");
            return error.hint(hint);
        }
        (_, None, "bad-vm") => ("choose its devices with `without`, or leave it out with `except`".into(), None),
        (_, _, "bad-size") => ("resize that disk at the source, or leave it out with `without`".into(), None),
        (_, _, "pool-too-small" | "domain-too-small") => (
            "add disks with `holdfast disk add`, choose another `pool` or fewer `copies`, or leave a disk out with `without`"
                .into(),
            None,
        ),
        (_, _, "not-enough-disks") => {
            (old.replace("ask for fewer copies", "ask for fewer `copies`"), Some("copies"))
        }
        (_, _, "iso-as-hard-disk") => {
            ("leave that disk out with `without`, and add the ISO with `holdfast image add`".into(), None)
        }
        (_, _, "unbootable") => ("choose sata or virtio with `disk_bus`".into(), Some("disk_bus")),
        (_, _, "read-only-sata") => {
            ("choose virtio with `disk_bus`, or leave that disk out with `without`".into(), Some("disk_bus"))
        }
        _ => return error,
    };
    ApiError { field: field.map(Into::into), ..error.hint(hint) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::imports::ImportVms;
    use holdfast_cluster::{CommandError as E, VmResource};
    use holdfast_host::rejection::rejected;

    #[test]
    fn each_hint_names_an_option_of_an_import() {
        let request = serde_json::json!(ImportVms { without: vec![String::new()], ..ImportVms::default() });
        let is_option = |word: &str| request.get(word).is_some() || ["cpus", "memory"].contains(&word);
        let name = || String::from("a");
        let count = |what| E::BadVm { what, given: 0, min: 1, max: 2 };

        for error in [
            count(VmResource::Disks),
            count(VmResource::Interfaces),
            count(VmResource::Processors),
            count(VmResource::Memory),
            E::UuidTaken { name: name() },
            E::IsoAsHardDisk { name: name() },
            E::ReadOnlySata { name: name() },
        ] {
            let hint = with_import_hint(rejected(error)).hint.unwrap();
            let quoted =
                Vec::from_iter(hint.split('`').skip(1).step_by(2).filter(|it| !it.starts_with("holdfast ")));
            assert!(!quoted.is_empty() && quoted.into_iter().all(is_option), "{hint}");
        }
    }
}
