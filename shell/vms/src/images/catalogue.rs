//! Catalogue of the cloud images that can be fetched by name. Checksums come from the lists that the
//! distributions publish.

/// An image file and its checksum list under a common base URL.
pub struct Published {
    name: &'static str,
    base_url: &'static str,
    file: &'static str,
    checksums: &'static str,
}

const ALL: [Published; 4] = [
    Published {
        name: "debian-12",
        base_url: "https://cloud.debian.org/images/cloud/bookworm/latest",
        file: "debian-12-genericcloud-amd64.qcow2",
        checksums: "SHA512SUMS",
    },
    Published {
        name: "debian-13",
        base_url: "https://cloud.debian.org/images/cloud/trixie/latest",
        file: "debian-13-genericcloud-amd64.qcow2",
        checksums: "SHA512SUMS",
    },
    Published {
        name: "ubuntu-2204",
        base_url: "https://cloud-images.ubuntu.com/releases/22.04/release",
        file: "ubuntu-22.04-server-cloudimg-amd64.img",
        checksums: "SHA256SUMS",
    },
    Published {
        name: "ubuntu-2404",
        base_url: "https://cloud-images.ubuntu.com/releases/24.04/release",
        file: "ubuntu-24.04-server-cloudimg-amd64.img",
        checksums: "SHA256SUMS",
    },
];

impl Published {
    /// Returns the URL of the image.
    pub fn source(&self) -> String {
        format!("{}/{}", self.base_url, self.file)
    }
    /// Returns the URL of the checksum list.
    pub fn checksums(&self) -> String {
        format!("{}/{}", self.base_url, self.checksums)
    }
}

pub fn find(name: &str) -> Option<&'static Published> {
    ALL.iter().find(|image| image.name == name)
}

/// Returns all image names, separated by commas.
pub fn names() -> String {
    ALL.map(|image| image.name).join(", ")
}
