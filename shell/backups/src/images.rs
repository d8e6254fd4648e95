//! The description of an image or a template in its backups, from which a restore builds it again.
//!
//! Backups store it as JSON, and any later version must read it. Fields are never renamed, and a new field gets a default.

use holdfast_cluster::{
    Image, ImageKind, Interface, InterfaceSettings, NewDisk, NewImage, Template, TemplatePart, VmSettings,
    image_stem,
};
use holdfast_director::new_vm::volume_name;
use holdfast_host::system::curl::without_secrets;
use holdfast_host::unix_seconds;
use holdfast_types::{DiskRole, Growing};
use holdfast_vms::blueprint::Disk;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An image without its name and its volumes.
#[derive(Clone, Serialize, Deserialize)]
pub struct StoredImage {
    kind: ImageKind,
    /// The source, without the secrets of a URL.
    source: String,
    format: String,
    checksum: Option<String>,
    template: Option<StoredTemplate>,
}

#[derive(Clone, Serialize, Deserialize)]
struct StoredTemplate {
    settings: VmSettings,
    interfaces: Vec<StoredInterface>,
    /// An entry for each volume, in the order of the backup's disks.
    disks: Vec<Disk>,
    seed_slot: Option<u8>,
}

#[derive(Clone, Serialize, Deserialize)]
struct StoredInterface {
    network: String,
    slot: u8,
    #[serde(flatten)]
    settings: InterfaceSettings,
}

impl StoredImage {
    pub(super) fn of(image: &Image) -> Self {
        // The patterns have no `..`, so that the author of a new field must choose whether backups keep it.
        let Image {
            kind,
            source,
            format,
            checksum,
            template,
            name: _,
            volume: _,
            creation_task: _,
            created: _,
        } = image;
        Self {
            kind: *kind,
            source: without_secrets(source),
            format: format.clone(),
            checksum: checksum.clone(),
            template: template.as_deref().map(StoredTemplate::of),
        }
    }

    /// Returns the places of a template's volumes, or `None` for any other image.
    pub fn disks(&self) -> Option<&[Disk]> {
        self.template.as_ref().map(|template| &template.disks[..])
    }

    /// Returns the names of a template's networks.
    pub(super) fn networks(&self) -> BTreeSet<&str> {
        let interfaces = self.template.iter().flat_map(|template| &template.interfaces);
        interfaces.map(|interface| interface.network.as_str()).collect()
    }

    /// Returns the image to create, or `None` if the description does not fit the backup's disks. `sources` has the size,
    /// the pool and the copies of each. A template needs no existing networks, just as it outlives them.
    pub(super) fn new_image(
        &self,
        name: String,
        sources: Vec<NewDisk>,
        replacements: &BTreeMap<String, String>,
    ) -> Option<NewImage> {
        let roles = match self.disks() {
            Some(disks) => disks.iter().map(|disk| disk.role).collect(),
            None => vec![DiskRole::Disk],
        };
        if roles.len() != sources.len() || roles.first() != Some(&DiskRole::Disk) {
            return None;
        }

        let stem = image_stem(&name);
        let mut disks = sources.into_iter().zip(roles).enumerate().map(|(earlier, (source, role))| {
            Growing::from(NewDisk { name: volume_name(&stem, role, earlier), ..source })
        });
        Some(NewImage {
            name,
            disk: disks.next()?,
            further_disks: disks.collect(),
            source: self.source.clone(),
            format: self.format.clone(),
            checksum: self.checksum.clone(),
            kind: self.kind,
            template: self.template.as_ref().map(|template| template.build(replacements).into()),
            created: unix_seconds(),
            ..NewImage::default()
        })
    }
}

impl StoredTemplate {
    fn of(Template { settings, interfaces, parts, seed_slot }: &Template) -> Self {
        let interface = |it: &Growing<Interface>| StoredInterface {
            network: it.network.clone(),
            slot: it.slot,
            settings: it.settings(),
        };
        let disk = |part: &Growing<TemplatePart>| Disk {
            role: part.role,
            slot: part.slot,
            settings: part.settings(),
            outlives_vm: false,
        };
        Self {
            settings: VmSettings::clone(settings),
            interfaces: interfaces.iter().map(interface).collect(),
            disks: parts.iter().map(disk).collect(),
            seed_slot: *seed_slot,
        }
    }

    fn build(&self, replacements: &BTreeMap<String, String>) -> Template {
        let interface = |stored: &StoredInterface| {
            let StoredInterface { network, slot, settings } = stored.clone();
            let network = replacements.get(&network).cloned().unwrap_or(network);
            let settings = settings.fitting(&network);
            Growing::from(Interface { network, slot, ..Interface::default() }.with_settings(settings))
        };
        let part = |&Disk { role, slot, settings, outlives_vm: _ }: &Disk| {
            Growing::from(TemplatePart { role, slot, ..TemplatePart::default() }.with_settings(settings))
        };
        Template {
            settings: self.settings.clone().into(),
            interfaces: self.interfaces.iter().map(interface).collect(),
            parts: self.disks.iter().map(part).collect(),
            seed_slot: self.seed_slot,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A template as existing backups hold it. Never adapt this text to the code.
    const STORED: &str = r#"{"kind":"disk","source":"virtual machine base","format":"raw","checksum":null,
        "template":{"settings":{"cpus":2,"memory":314572800,"uefi":true,"windows":true,"boot":["disk"],"cdroms":[],
        "high_availability":false,"priority":7},"seed_slot":2,
        "interfaces":[{"network":"lan","slot":1,"model":"e1000e","settings":{"is_down":true,"rate":null,"allowed":[]}}],
        "disks":[{"role":"disk","slot":1,"bus":"sata","read_only":false},{"role":"disk","slot":0,"bus":"virtio","read_only":true},
        {"role":"uefi","slot":0,"bus":"virtio","read_only":false}]}}"#;

    #[test]
    fn a_stored_template_is_built_again_only_with_all_its_disks() {
        let stored: StoredImage = serde_json::from_str(STORED).unwrap();
        let networks = [("lan".into(), "office".into())].into();
        let build = |disks| stored.new_image("gold".into(), vec![NewDisk::default(); disks], &networks);
        assert!(build(2).is_none() && build(4).is_none());

        let new = build(3).unwrap();
        let names = Vec::from_iter([&new.disk].into_iter().chain(&new.further_disks).map(|it| &it.name));
        assert_eq!(names, ["image-gold", "image-gold-2", "image-gold-uefi"]);
        let template = new.template.unwrap();
        assert_eq!((template.settings.cpus, template.seed_slot), (2, Some(2)));
        assert!(template.uses("office") && template.interfaces[0].port.is_down);
        assert_eq!((template.parts[0].slot, template.parts[1].read_only), (1, true));
    }

    #[test]
    fn a_restored_template_has_every_setting_of_its_devices() {
        let interface = Interface { network: "lan".into(), ..Interface::default() };
        let template = Template {
            parts: vec![
                TemplatePart::default().with_settings(holdfast_cluster::DiskSettings::unusual()).into(),
            ],
            interfaces: vec![interface.with_settings(InterfaceSettings::unusual()).into()],
            ..Template::default()
        };
        let stored = serde_json::to_string(&StoredTemplate::of(&template)).unwrap();
        assert_eq!(
            serde_json::from_str::<StoredTemplate>(&stored).unwrap().build(&BTreeMap::new()),
            template
        );
    }

    #[test]
    fn the_secrets_of_a_source_are_not_stored() {
        let source = "https://ada:sesame@example.org/a.iso?key=sesame".into();
        let text = serde_json::to_string(&StoredImage::of(&Image { source, ..Image::default() })).unwrap();
        assert!(text.contains("example.org") && !text.contains("sesame"), "{text}");
    }
}
