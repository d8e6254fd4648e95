//! Tests that every addition to the commands since a release is accepted only in a later format (docs/design/control-plane.md#confirming-an-upgrade).

use super::types::current_text;
use super::{ADVICE, format_of, read, releases};
use holdfast_cluster::Command;
use holdfast_sim::released::Schema;
use std::collections::BTreeSet;

/// Returns the variants and fields that a release lacks, although a cluster in its format would accept them.
fn ungated(released_types: &str) -> BTreeSet<String> {
    let released = Schema::new(released_types, "map").shape("Command");
    let format = format_of(released_types);

    let mut faults = BTreeSet::new();
    for example in Schema::new(&current_text(), "map").shape("Command").examples() {
        let command: Command = postcard::from_bytes(&example).unwrap_or_else(|_| {
            panic!("{example:?} is refused; a type that checks its value needs a `Shape::Checked`")
        });
        if command.format() <= format {
            faults.extend(released.check(&example).err());
        }
    }
    faults
}

#[test]
fn no_command_with_a_new_variant_or_field_is_allowed_in_the_format_of_a_release() {
    for release in releases(|_| ()) {
        let faults = ungated(&read(&format!("{release}/types.txt")));
        assert!(
            faults.is_empty(),
            "`handling` must name a later format than {release}; {ADVICE}: {faults:#?}"
        );
    }
}

#[test]
fn a_forgotten_gate_is_found_at_any_depth() {
    // Remove these lines from the release's types, so that they look like later additions.
    let mut types = read(&super::in_tree("tests/samples/0.1.0/types.txt"));
    for line in ["  UpdateCpuBaselines\n", "  ForceClear\n", "  boot_first: bool\n"] {
        assert_eq!(types.matches(line).count(), 1, "{line}");
        types = types.replace(line, "");
    }

    let expected = [
        "in VmChange, in VmDiskChange, a new field is set",
        "variant 20 of HostCommand is new",
        "variant 9 of ReservationChange is new",
    ];
    assert_eq!(Vec::from_iter(ungated(&types)), expected);
}
