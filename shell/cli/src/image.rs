//! `holdfast image`.

mod upload;

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, task, value};
use clap::{Subcommand, ValueEnum};
use holdfast_api::images::{
    self, ADD_IMAGE, AddImage, CHANGE_IMAGE, ChangeImage, DELETE_IMAGE, DeleteImage, IMAGE, IMAGES, ImageKind,
};
use holdfast_api::size::show;

/// The values of `--kind`.
#[derive(Clone, Copy, ValueEnum)]
pub enum Kind {
    Disk,
    Iso,
}

impl From<Kind> for ImageKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Disk => Self::Disk,
            Kind::Iso => Self::Iso,
        }
    }
}

/// Manage disk images and ISOs for virtual machines
#[derive(Subcommand)]
pub enum Image {
    /// Import an image from a file or URL, download a distribution's official image, or make a template from a VM
    #[command(after_help = "Examples:
  holdfast image add debian-13
  holdfast image add windows server.vhdx
  holdfast image add gold --from-vm web
  holdfast image add installer debian.iso --upload --connect kvm1 --token-file admin.token
  holdfast image add own https://images.example/own.qcow2 --checksums https://images.example/SHA256SUMS

A file can be an ISO, raw, qcow2, vmdk or vhdx. Without --upload, it must be on the host that
receives the request. A URL can point to an ISO, raw or qcow2 image.")]
    Add {
        /// Image name: 1 to 63 characters from a-z, 0-9 and inner hyphens. Without SOURCE, the name selects a
        /// distribution image to download, such as debian-13
        #[arg(value_parser = value::name)]
        name: String,
        /// File or URL to import
        source: Option<String>,
        /// Make a template: copy this virtual machine's hardware and all its disks, by default within their pools
        #[arg(long, value_name = "VM", value_parser = value::name, conflicts_with_all = ["source", "kind"])]
        from_vm: Option<String>,
        /// Send the file SOURCE from this computer to the host
        #[arg(long, requires = "source")]
        upload: bool,
        /// Kind of the image; an ISO never becomes a hard disk [default: detected from the content]
        #[arg(long)]
        kind: Option<Kind>,
        /// Expected SHA-256 or SHA-512 in hexadecimal digits, which may follow sha256: or sha512:
        #[arg(long, requires = "source")]
        checksum: Option<String>,
        /// URL of a checksum file, such as SHA256SUMS, to verify SOURCE against
        #[arg(long, requires = "source", conflicts_with = "checksum", value_name = "URL")]
        checksums: Option<String>,
        /// Pool to store the image in [default: $pool]
        #[arg(long, value_parser = value::name)]
        pool: Option<String>,
        /// Number of copies [default: $copies]
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
        copies: Option<u8>,
    },
    /// List the images
    #[command(after_help = "Examples:
  holdfast image ls
  holdfast --json image ls | jq -r '.[].name'")]
    Ls,
    /// Show an image and the virtual machines that use it
    #[command(after_help = "Examples:
  holdfast image show debian-13")]
    Show {
        /// Image name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Overrule the detected kind of an image
    #[command(after_help = "Examples:
  holdfast image set appliance --kind disk")]
    Set {
        /// Image name
        #[arg(value_parser = value::object)]
        name: String,
        /// Kind of the image; an ISO never becomes a hard disk
        #[arg(long)]
        kind: Kind,
    },
    /// Move an image to the bin; virtual machines created from it are not affected
    #[command(after_help = "Examples:
  holdfast image rm debian
  holdfast image rm debian --now --yes")]
    Rm {
        /// Image name
        #[arg(value_parser = value::object)]
        name: String,
        /// Delete it permanently, without keeping it in the bin
        #[arg(long)]
        now: bool,
    },
}

impl Image {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Image::Add { name, source, from_vm, upload, kind, checksum, checksums, pool, copies } => {
                let client = context.client()?;
                let source = source.map(value::absolute_source).transpose()?;
                let request = AddImage {
                    name: name.clone(),
                    source,
                    from_vm,
                    kind: kind.map(Into::into),
                    checksum,
                    checksums,
                    pool,
                    copies,
                };

                let done = context.block_on(async {
                    let making = match upload {
                        true => upload::run(&client, request, context.json()).await?,
                        false => client.send(&ADD_IMAGE, (), &request).await?,
                    };
                    output::warnings(&making.warnings)?;
                    task::follow(&client, making.id, context.json()).await
                })?;

                if context.json() {
                    output::json(&done)
                } else {
                    output::line(&format!("Image {name} is added."))
                }
            }

            Image::Ls => {
                let all = context.all_pages(&IMAGES, ())?;
                if context.json() {
                    return output::json(&all);
                }

                let row = |image: &images::Image| {
                    [
                        image.name.clone(),
                        kind(image),
                        show(image.size),
                        state(image),
                        output::time(image.created_ms),
                    ]
                };
                let empty = "No images; `holdfast image add NAME FILE` adds one.";
                output::table(
                    ["IMAGE", "KIND", "SIZE", "STATE", "CREATED"],
                    all.iter().map(row).collect(),
                    empty,
                )
            }

            Image::Show { name } => {
                let image = context.ask(&IMAGE, name)?;
                output::done(context.json(), &image, describe(&image).trim_end())
            }

            Image::Set { name, kind } => {
                let image = context.send(&CHANGE_IMAGE, &name, &ChangeImage { kind: kind.into() })?;
                let text = format!("Image {name} now has the kind {}.", output::api_name(&image.kind));
                output::done(context.json(), &image, &text)
            }

            Image::Rm { name, now } => {
                let delete = |now| context.query(&DELETE_IMAGE, &name, &DeleteImage { now: Some(now) });
                let done = match delete(now) {
                    // The bin takes no images yet. The second request asks the question of a permanent deletion.
                    Err(Failure::Api(refusal)) if &*refusal.code == "format-not-agreed" => delete(true)?,
                    result => result?,
                };
                let sequel = crate::bin::deleted_text(&done) + &crate::bin::losses_text(&done.losses);
                output::done(context.json(), &done, &format!("Image {name} is deleted.{sequel}"))
            }
        }
    }
}

fn kind(image: &images::Image) -> String {
    if image.template.is_some() { "template".into() } else { output::api_name(&image.kind) }
}

fn hardware(template: &images::Template) -> [(&'static str, String); 6] {
    let settings = &template.settings;
    let disks = template.disks.iter().map(|it| {
        let limits = it.settings.limits_text().map(|limits| format!(", {limits}")).unwrap_or_default();
        format!("{} ({}{limits})", show(it.size), output::api_name(&it.settings.bus))
    });
    let networks = template.interfaces.iter().map(|it| {
        format!("{} ({}{})", it.network, output::api_name(&it.settings.model), it.settings.port_text())
    });
    let login =
        if template.passes_on_login { "the original's cloud-init data" } else { "the users on its disks" };
    [
        ("CPUs", settings.cpus.to_string()),
        ("memory", show(settings.memory)),
        ("firmware", if settings.uefi { "UEFI" } else { "BIOS" }.into()),
        ("disks", Vec::from_iter(disks).join(", ")),
        ("networks", Vec::from_iter(networks).join(", ")),
        ("login", login.into()),
    ]
}

fn state(image: &images::Image) -> String {
    image.task.map_or_else(|| "ready".into(), |task| format!("creating (task {task})"))
}

fn describe(image: &images::Image) -> String {
    let list = |vms: &[String]| output::or_dash((!vms.is_empty()).then(|| vms.join(", ")));
    let mut rows = vec![
        ("image", image.name.clone()),
        ("kind", kind(image)),
        ("state", state(image)),
        ("size", show(image.size)),
        ("source", image.source.clone()),
        ("checksum", output::or_dash(image.checksum.as_ref())),
        ("created", output::time(image.created_ms)),
        ("origin of", list(&image.vms)),
        ("inserted in", list(&image.inserted_in)),
    ];
    rows.extend(image.template.iter().flat_map(hardware));
    output::fields(13, &rows)
}
