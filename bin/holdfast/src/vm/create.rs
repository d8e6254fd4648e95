//! `holdfast vm create`, `vm run` and `vm install`.

use super::{open_console, print_state, settings, until_running};
use crate::failure::Failure;
use crate::{output, task, value};
use clap::Args;
use holdfast_api::images::{ADD_IMAGE, AddImage, IMAGES};
use holdfast_api::vms::{
    CREATE_VM, CloudInit, CreateDisk, CreateInterface, CreateVm, DiskBus, InterfaceModel, VM,
};
use holdfast_api::{ApiError, Client};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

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
    #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',', value_parser = value::name)]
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
    #[arg(long)]
    console: bool,
}

/// Arguments of `holdfast vm create`.
#[derive(Args)]
pub struct Create {
    /// An image from `holdfast image ls`, or a distribution image to download (debian-13, ubuntu-2404 ...)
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
    /// Login user to create at first boot; requires cloud-init, which cloud images include
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File with public SSH keys for the user given with --user; may be repeated
    #[arg(long, value_name = "FILE", requires = "user")]
    ssh_key: Vec<PathBuf>,
    /// File with custom user-data for cloud-init
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    user_data: Option<PathBuf>,
    /// Static address of the first interface, such as 192.0.2.10/24; requires cloud-init [default: DHCP]
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    ip: Option<String>,
    /// Default gateway for --ip
    #[arg(long, value_name = "ADDRESS", requires = "ip")]
    gateway: Option<String>,
    /// DNS servers; requires cloud-init
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',')]
    name_servers: Vec<String>,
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
        create(&client, &self.new.request(&client, json).await?, self.console, json).await
    }
}

impl Create {
    pub(super) async fn run(self, client: Client, json: bool) -> Result<(), Failure> {
        let request = CreateVm { stopped: true, ..self.request(&client, json).await? };
        create(&client, &request, false, json).await
    }

    /// Builds the cloud-init configuration. Returns `None` if no cloud-init option was given.
    fn cloud_init(&self) -> Result<Option<CloudInit>, Failure> {
        let read = |path: &PathBuf| {
            std::fs::read_to_string(path).map_err(|source| Failure::File { path: path.clone(), source })
        };

        let mut ssh_keys = Vec::new();
        for file in &self.ssh_key {
            let text = read(file)?;
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
            ssh_keys.extend(lines.map(str::to_owned));
        }

        let user_data = self.user_data.as_ref().map(read).transpose()?;
        let ip = self.ip.clone();
        let gateway = self.gateway.clone();
        let name_servers = self.name_servers.clone();
        let given = CloudInit {
            user: self.user.clone(),
            ssh_keys,
            password_hash: None,
            user_data,
            ip,
            gateway,
            name_servers,
        };
        Ok((given != CloudInit::default()).then_some(given))
    }

    async fn request(self, client: &Client, json: bool) -> Result<CreateVm, Failure> {
        let cloud_init = self.cloud_init()?;
        let Self { image, name, disk, full_copy, like, .. } = self;
        let Some(image) = image else {
            return Ok(CreateVm { cloud_init, ..like.with_empty_disk(name, disk) });
        };
        if !client.all_pages(&IMAGES, ()).await?.iter().any(|known| known.name == image) {
            // The cluster has no image of this name, so try to download a distribution image with that name.
            let image = AddImage { name: image.clone(), ..AddImage::default() };
            task::follow(client, client.send(&ADD_IMAGE, (), &image).await?.id, json).await?;
        }
        Ok(CreateVm { name, image: Some(image), disk_size: disk, full_copy, cloud_init, ..like.request() })
    }
}

impl Install {
    pub(super) async fn run(self, client: Client, json: bool) -> Result<(), Failure> {
        let request = self.like.with_empty_disk(self.name, Some(self.disk));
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
    fn request(&self) -> CreateVm {
        let (disk_bus, model) = match (self.compatible, self.no_compatible) {
            (true, _) => (Some(DiskBus::Sata), Some(InterfaceModel::E1000e)),
            (_, true) => (Some(DiskBus::Virtio), Some(InterfaceModel::Virtio)),
            _ => (None, None),
        };
        let networks = if self.network.is_empty() { vec![String::new()] } else { self.network.clone() };
        let interface = |network| CreateInterface { network, model, ..CreateInterface::default() };
        CreateVm {
            settings: self.settings.patch(),
            disk_bus,
            copies: self.copies,
            pool: self.pool.clone(),
            interfaces: Some(networks.into_iter().map(interface).collect()),
            tags: self.tags.clone(),
            note: self.note.clone().unwrap_or_default(),
            overcommit: self.overcommit,
            ..CreateVm::default()
        }
    }

    fn with_empty_disk(&self, name: String, size: Option<u64>) -> CreateVm {
        let request = self.request();
        CreateVm {
            name,
            disks: vec![CreateDisk { size, bus: request.disk_bus, ..CreateDisk::default() }],
            ..request
        }
    }
}

/// Creates a VM and waits for it to run, unless `stopped` is set. Then prints its state or opens its
/// console.
async fn create(client: &Client, request: &CreateVm, console: bool, json: bool) -> Result<(), Failure> {
    let making = client.send(&CREATE_VM, (), request).await?;
    output::warnings(&making.warnings)?;
    task::follow(client, making.id, json).await?;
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
