//! The error of this crate: why a VM cannot be imported, and what to do next.

use crate::printable;
use alloc::{format, string::String};

/// The reason why a VM cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Refusal {
    pub what: String,
    /// The operator's next step.
    pub hint: String,
    /// The choice with which the operator can resolve the refusal. `None` means that the source must change.
    pub choice: Option<Choice>,
}

/// A decision that only the operator can make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Name,
    Networks,
    /// The devices to leave out.
    Without,
}

impl Refusal {
    /// Creates a refusal. Both texts may quote a descriptor.
    pub fn new(what: impl AsRef<str>, hint: impl AsRef<str>) -> Self {
        Self { what: printable(what.as_ref()), hint: printable(hint.as_ref()), choice: None }
    }

    /// Refuses a descriptor that no hypervisor would have written.
    pub(crate) fn malformed(what: impl AsRef<str>) -> Self {
        Self::new(what, "copy or export the virtual machine again, or correct the file")
    }

    pub(crate) fn no_descriptor(what: &str) -> Self {
        Self::new(what, "name an .ova, .ovf or .vmx file, or the output of `virsh dumpxml NAME`")
    }

    pub(crate) fn too_many_devices() -> Self {
        Self::new("it has too many devices", "remove those that it does not need from its description")
    }

    pub(crate) fn not_x86(architecture: &str) -> Self {
        Self::new(format!("a guest for {architecture} cannot run here"), "import only guests for x86")
    }

    pub(crate) fn shared(disk: &str) -> Self {
        Self::new(
            format!("{disk} is shared, which a copy would not be"),
            "attach the disk to one virtual machine only, and turn its sharing off",
        )
    }

    pub(crate) fn needing(self, choice: Choice) -> Self {
        Self { choice: Some(choice), ..self }
    }
}
