//! `holdfast vm create`, `vm run` and `vm install`.

use super::cloud_init::CloudInitOptions;
use super::series::{self, Member};
use super::{open_console, print_state, settings, until_running};
use crate::failure::Failure;
use crate::{output, task, value};
use clap::Args;
use holdfast_api::images::{ADD_IMAGE, AddImage, IMAGES, Template};
use holdfast_api::vms::{CREATE_VM, CreateDisk, CreateInterface, CreateVm, DiskBus, InterfaceModel, VM};
use holdfast_api::{ApiError, Client};
use std::io::{self, IsTerminal, Write};

/// Options shared by the commands that create a virtual machine.
#[derive(Args)]
pub struct NewVmOptions {
    #[command(flatten)]
    settings: settings::SettingFlags,
    /// Number of copies of each disk, on separate hosts [default: $copies]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
    /// Pool for the disks [default: $pool]
    #[arg(long, value_parser = value::name)]
    pool: Option<String>,
    /// Network to attach, from `holdfast network ls`; may be repeated [default: `$network`, the built-in NAT
    /// network]
    #[arg(long, value_name = "NETWORK", value_parser = value::name)]
    network: Vec<String>,
    /// Use SATA and e1000e devices, which are slower than virtio but need no extra drivers; --windows implies it
    #[arg(long)]
    compatible: bool,
    /// Use virtio devices, also for Windows
    #[arg(long, conflicts_with = "compatible")]
    no_compatible: bool,
    /// Proceed even if the cluster could then no longer restart all virtual machines after a host failure
    #[arg(long)]
    overcommit: bool,
    /// Tags, by which backup policies and power commands select virtual machines
    #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',', value_parser = series::tag)]
    tags: Vec<String>,
    /// Free text for operators
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
}

/// Arguments of `holdfast vm run`.
#[derive(Args)]
#[command(mut_args(|it| if it.get_id() == "image" { it.required(true) } else { it }))]
pub struct Run {
    #[command(flatten)]
    new: Create,
    /// Open the serial console in this terminal
    #[arg(long, conflicts_with = "count")]
    console: bool,
}

/// Arguments of `holdfast vm create`.
#[derive(Args)]
pub struct Create {
    /// An image or template from `holdfast image ls`, or a distribution image to download (debian-13, ubuntu-2404 ...)
    #[arg(value_parser = value::name)]
    image: Option<String>,
    /// Name of the virtual machine: 1 to 63 characters from a-z, 0-9 and inner hyphens
    #[arg(value_parser = value::name)]
    name: String,
    /// Disk size [default: the size of the image]
    #[arg(long, value_parser = value::volume_size, required_unless_present = "image")]
    disk: Option<u64>,
    /// Copy the image instead of sharing its blocks
    #[arg(long)]
    full_copy: bool,
    /// Create this many machines: NAME-1, NAME-2 and so on. --ip counts up, and tags and file names may contain {name},
    /// or the letter n in braces for the number
    // The help would print that placeholder as a line break.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: Option<u16>,
    /// Number of the first machine of --count; --ip remains the address of number 1
    #[arg(long, value_name = "NUMBER", requires = "count", value_parser = clap::value_parser!(u16).range(1..=60_000))]
    first: Option<u16>,
    #[command(flatten)]
    cloud_init: CloudInitOptions,
    #[command(flatten)]
    like: NewVmOptions,
}

/// Arguments of `holdfast vm install`.
#[derive(Args)]
#[command(mut_arg("cdrom", |flag| flag.required(true)), mut_arg("no_cdrom", |flag| flag.hide(true)))]
pub struct Install {
    /// Name of the virtual machine: 1 to 63 characters from a-z, 0-9 and inner hyphens
    #[arg(value_parser = value::name)]
    name: String,
    /// Disk size
    #[arg(long, value_parser = value::volume_size)]
    disk: u64,
    /// Open the serial console in this terminal
    #[arg(long)]
    console: bool,
    #[command(flatten)]
    like: NewVmOptions,
}

impl Run {
    pub(super) async fn run(self, client: Client, json: bool) -> Result<(), Failure> {
        let stopped = false;
        self.new.create(&client, stopped, self.console, json).await
    }
}

impl Create {
    pub(super) async fn run(self, client: Client, json: bool) -> Result<(), Failure> {
        let stopped = true;
        self.create(&client, stopped, false, json).await
    }

    async fn create(self, client: &Client, stopped: bool, console: bool, json: bool) -> Result<(), Failure> {
        let first = self.first.unwrap_or(1);
        let members = match self.count {
            Some(count) => {
                (first..first + count).map(|number| Member::numbered(&self.name, number)).collect()
            }
            None => vec![Member::only(&self.name)],
        };

        // Read all files first, so that a mistake in one creates no VM.
        let data: Vec<_> = members.iter().map(|vm| self.cloud_init.read(vm)).collect::<Result<_, _>>()?;
        let template = self.find_template(client, json).await?;
        let requests = members.iter().zip(data).map(|(vm, cloud_init)| CreateVm {
            cloud_init,
            stopped,
            ..self.request(vm, template.as_ref())
        });
        let requests = Vec::from_iter(requests);

        match self.count {
            Some(_) => create_series(client, &requests, first, json).await,
            None => create(client, &requests[0], console, json).await,
        }
    }

    /// Returns the hardware of the image if it is a template. Downloads a distribution image that the cluster lacks.
    async fn find_template(&self, client: &Client, json: bool) -> Result<Option<Template>, Failure> {
        let Some(image) = &self.image else { return Ok(None) };
        if let Some(known) =
            client.all_pages(&IMAGES, ()).await?.into_iter().find(|known| known.name == *image)
        {
            return Ok(known.template);
        }
        let image = AddImage { name: image.clone(), ..AddImage::default() };
        task::follow(client, client.send(&ADD_IMAGE, (), &image).await?.id, json).await?;
        Ok(None)
    }

    fn request(&self, vm: &Member, template: Option<&Template>) -> CreateVm {
        if self.image.is_none() {
            return self.like.with_empty_disk(vm, self.disk);
        }
        let request = self.like.request(vm, template);
        CreateVm { image: self.image.clone(), disk_size: self.disk, full_copy: self.full_copy, ..request }
    }
}

impl Install {
    pub(super) async fn run(self, client: Client, json: bool) -> Result<(), Failure> {
        let request = self.like.with_empty_disk(&Member::only(&self.name), Some(self.disk));
        create(&client, &request, self.console, json).await?;
        if !json && io::stderr().is_terminal() {
            let next = format!("To see its screen: holdfast vm screen {}", request.name);
            writeln!(io::stderr(), "{next}").map_err(Failure::Output)?;
        }
        Ok(())
    }
}

impl NewVmOptions {
    /// Builds a creation request from these options.
    fn request(&self, vm: &Member, template: Option<&Template>) -> CreateVm {
        let (disk_bus, model) = match (self.compatible, self.no_compatible) {
            (true, _) => (Some(DiskBus::Sata), Some(InterfaceModel::E1000e)),
            (_, true) => (Some(DiskBus::Virtio), Some(InterfaceModel::Virtio)),
            _ => (None, None),
        };
        let networks = match template {
            _ if !self.network.is_empty() => Some(self.network.clone()),
            None => Some(vec![String::new()]),
            // The server takes a template's interfaces with all their settings, unless the request lists some.
            Some(template) => {
                model.map(|_| template.interfaces.iter().map(|it| it.network.clone()).collect())
            }
        };
        let interface = |network| CreateInterface { network, model, ..CreateInterface::default() };
        CreateVm {
            name: vm.name.clone(),
            settings: self.settings.patch(),
            disk_bus,
            copies: self.copies,
            pool: self.pool.clone(),
            interfaces: networks.map(|all| all.into_iter().map(interface).collect()),
            tags: self.tags.iter().map(|tag| vm.fill(tag)).collect(),
            note: self.note.clone().unwrap_or_default(),
            overcommit: self.overcommit,
            ..CreateVm::default()
        }
    }

    fn with_empty_disk(&self, vm: &Member, size: Option<u64>) -> CreateVm {
        let request = self.request(vm, None);
        CreateVm {
            disks: vec![CreateDisk { size, bus: request.disk_bus, ..CreateDisk::default() }],
            ..request
        }
    }
}

/// Creates a VM, and waits until its disks are ready.
async fn submit(client: &Client, request: &CreateVm, json: bool) -> Result<(), Failure> {
    let making = client.send(&CREATE_VM, (), request).await?;
    output::warnings(&making.warnings)?;
    task::follow(client, making.id, json).await.map(drop)
}

/// Creates the VMs that are numbered from `first` on, and prints their states. Stops at the first failure.
async fn create_series(
    client: &Client,
    requests: &[CreateVm],
    first: u16,
    json: bool,
) -> Result<(), Failure> {
    for (done, request) in requests.iter().enumerate() {
        let created = submit(client, request, json).await;
        if created.is_err() && done > 0 {
            let rest = format!("--first {} --count {}", usize::from(first) + done, requests.len() - done);
            output::warnings(&[format!(
                "The VMs before {} were created. `{rest}` creates the rest.",
                request.name
            )])?;
        }
        created?;
    }

    let mut all = Vec::new();
    for CreateVm { name, stopped, .. } in requests {
        all.push(if *stopped { client.ask(&VM, name).await? } else { until_running(client, name).await? });
    }
    if json { output::json(&all) } else { all.iter().try_for_each(|vm| print_state(vm, false)) }
}

/// Creates a VM and waits for it to run, unless `stopped` is set. Then prints its state or opens its
/// console.
async fn create(client: &Client, request: &CreateVm, console: bool, json: bool) -> Result<(), Failure> {
    submit(client, request, json).await?;
    if request.stopped {
        return print_state(&client.ask(&VM, &request.name).await?, json);
    }
    let vm = until_running(client, &request.name).await?;
    if !console {
        return print_state(&vm, json);
    }
    if vm.is_blocked() {
        let message = format!("VM {} is created but pending: {}", vm.name, vm.reason.unwrap_or_default());
        let error = ApiError::new(holdfast_api::ErrorKind::Refused, message);
        return Err(error.hint("when it runs, open its console with `holdfast vm console NAME`").into());
    }
    open_console(client, &request.name).await
}
