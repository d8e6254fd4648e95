//! The table of all resources and data sources. The schemas, the plans, the requests and the reference in the manual
//! all come from it.

use crate::model::Nesting::{Labelled, Once, Optional, Repeated};
use crate::model::Omitted::{Default, Kept, Null, Observed, Output, Required};
use crate::model::Shape::{Block, Bool, List, Map, Number, Set, Size, Text};
use crate::model::{Field, Kind, Omitted, Special, field};
use crate::spelling::{address, ssh_key, trunk};

pub const KINDS: [&Kind; 9] = [&VM, &VOLUME, &IMAGE, &NETWORK, &RULE, &TARGET, &POLICY, &USER, &GRANT];

/// The data sources that list names, each with the API's path.
pub const LISTS: [(&str, &str); 2] = [("vms", "/v1/vms"), ("hosts", "/v1/hosts")];

const EMPTY: Omitted = Default("[]");
const FALSE: Omitted = Default("false");
const ZERO: Omitted = Default("0");

const ID: Field = field("id", Text, Output, "The ID, which the cluster never reuses.");
const CLUSTER: Field = field("cluster", Text, Output, "The ID of the cluster that has the object.");
const NAME: Field =
    field("name", Text, Required, "The name: up to 63 of a-z, 0-9 and inner hyphens.").replaces();
const POOL: Field = field("pool", Text, Kept, "The pool that stores the data.").replaces();
const COPIES: Field = field("copies", Number, Kept, "The number of copies, from 1 to 5.");

#[rustfmt::skip]
pub const PROVIDER: &[Field] = &[
    field("addresses", List, Null, "Hosts, as `HOST` or `HOST:PORT`. Defaults to `HOLDFAST_ADDRESSES`, with commas."),
    field("cluster", Text, Null, "The cluster's ID. Defaults to `HOLDFAST_CLUSTER`."),
    field("ca_file", Text, Null, "The file with the cluster's CA certificate. Defaults to `HOLDFAST_CA_FILE`."),
    field("token", Text, Null, "An API token. Defaults to `HOLDFAST_TOKEN`.").secret(),
    field("retry_seconds", Number, Default("120"), "The time for which a request is retried while no host can answer it."),
];

#[rustfmt::skip]
pub const VM: Kind = Kind {
    name: "vm", path: "/v1/vms", special: Special::Vm,
    deletion: Some("It goes to the recycle bin with its own disks."),
    fields: &[
        ID, CLUSTER,
        field("name", Text, Required, "The name. The volumes that are named after the VM follow it."),
        field("image", Text, Kept, "The image or template from which the disks are made.").replaces(),
        field("disk_size", Size, Kept, "The size of the first disk. Required without `image`.").grows(),
        field("disk_bus", Text, Kept, "The bus of the first disk, such as `virtio` or `sata`."),
        field("disk_iops_limit", Number, Kept, "The first disk's limit on requests per second, or 0 for none."),
        field("disk_bandwidth_limit", Size, Kept, "The first disk's limit on bytes per second, or 0 for none."),
        field("disk_id", Text, Output, "The ID of the first disk's volume."),
        POOL,
        field("copies", Number, Kept, "The number of copies of the VM's own volumes, from 1 to 5."),
        field("full_copy", Bool, FALSE, "True to copy the image at the creation, instead of cloning it.").local(),
        field("cpus", Number, Kept, "The number of CPUs."),
        field("cores_per_socket", Number, Kept, "The CPUs in each socket, or 0 for one socket."),
        field("cpu", Text, Kept, "The CPU model: `cluster`, `host` or the name of a model."),
        field("memory", Size, Kept, "The memory, in whole MiB."),
        field("uefi", Bool, Kept, "True for UEFI, and false for BIOS."),
        field("secure_boot", Bool, Kept, "True to start only signed boot loaders."),
        field("tpm", Bool, Kept, "True for a TPM 2.0."),
        field("windows", Bool, Kept, "True if the guest is Windows."),
        field("physical_block_size", Number, Kept, "The block size that the disks announce: 512 or 4096."),
        field("boot", List, Kept, "The boot order, of `disk`, `cdrom` and `network`."),
        field("cdroms", List, Kept, "The images in the two CD-ROM drives."),
        field("freeze", Bool, Kept, "True to freeze the guest's file systems for snapshots and backups."),
        field("high_availability", Bool, Kept, "True to restart the VM elsewhere when its host fails."),
        field("priority", Number, Kept, "VMs with higher values start first if not all fit."),
        field("after", Set, EMPTY, "The VMs that must be ready before this one starts."),
        field("wait_seconds", Number, Kept, "The time after which the VM starts although they are not ready."),
        field("ready", Text, Kept, "The sign by which this VM counts as ready: `running` or `agent`."),
        field("ready_delay_seconds", Number, Kept, "The time that must pass after that sign."),
        field("tags", Set, EMPTY, "The tags, by which rules, backup policies and roles select VMs."),
        field("note", Text, Default(r#""""#), "Free text for operators."),
        field("running", Bool, Default("true"), "True to start the VM, and false to shut it down."),
        field("shutdown_seconds", Number, Default("120"), "The time that the guest gets to shut down.").local(),
        field("overcommit", Bool, FALSE, "True to go on even if a host failure could then leave VMs off.").local(),
        field("uuid", Text, Output, "The hardware UUID that the guest sees."),
        field("state", Text, Observed, "The state, such as `running`."),
        field("host", Text, Observed, "The name of the host that runs the VM."),
        field("addresses", List, Observed, "The IP addresses that the guest agent reports."),
        field("disk", Block(Labelled, DISK), Null, "A further disk."),
        field("interface", Block(Repeated, INTERFACE), Kept, "A network interface."),
        field("cloud_init", Block(Optional, CLOUD_INIT), Kept, "The data for the guest's first boot."),
    ],
};

#[rustfmt::skip]
const DISK: &[Field] = &[
    field("size", Size, Null, "The size of a disk that belongs to the VM. Omit it to attach an existing volume.").grows(),
    field("volume", Text, Null, "The volume's name. Defaults to the VM's name, a hyphen and the block's label."),
    field("bus", Text, Kept, "The bus, such as `virtio` or `sata`."),
    field("iops_limit", Number, Kept, "The limit on requests per second, or 0 for none."),
    field("bandwidth_limit", Size, Kept, "The limit on bytes per second, or 0 for none."),
    field("volume_id", Text, Output, "The ID of the volume, by which the block keeps it."),
    field("name", Text, Output, "The name that the volume has now."),
    field("outlives_vm", Bool, Output, "True if the volume stays when the VM or the block is removed."),
    field("status", Text, Output, "`attached`, or until the next apply `detaching`, `detached` or `deleted`."),
];

#[rustfmt::skip]
pub const INTERFACE: &[Field] = &[
    field("network", Text, Required, "The network's name, or `user` for the built-in NAT network."),
    field("mac", Text, Kept, "The MAC address, in lower case with colons."),
    field("model", Text, Kept, "The adapter, such as `virtio` or `e1000e`."),
    field("down", Bool, FALSE, "True if the link is down."),
    field("rate", Number, ZERO, "The limit for each direction in bits per second, or 0 for none."),
    field("allow", Set, EMPTY, "Frames that the guest may send: `mac-spoofing`, `dhcp-server` and `spanning-tree`."),
    field("detaching", Bool, Output, "True if the interface was removed, but the guest still holds it."),
];

#[rustfmt::skip]
pub const CLOUD_INIT: &[Field] = &[
    field("user", Text, Null, "The login user to create."),
    field("ssh_keys", List, EMPTY, "The user's public SSH keys.").spelt(ssh_key),
    field("password_hash", Text, Null, "The user's password, from `openssl passwd -6`.").secret(),
    field("user_data", Text, Null, "Your own user-data, Ignition or Talos data, or an answer file for Windows.").secret(),
    field("ip", Text, Null, "The first interface's static address, such as `192.0.2.10/24`.").spelt(address),
    field("gateway", Text, Null, "The default gateway for that address.").spelt(address),
    field("name_servers", List, EMPTY, "The addresses of DNS servers.").spelt(address),
];

#[rustfmt::skip]
pub const VOLUME: Kind = Kind {
    name: "volume", path: "/v1/volumes", special: Special::Volume,
    deletion: Some("It goes to the recycle bin with its data."),
    fields: &[
        ID, CLUSTER, NAME,
        field("size", Size, Required, "The size.").grows(),
        POOL, COPIES,
        field("clients", Set, Kept, "The clients that may open it: `chap:USER`, `nbd:ADDRESS` or `local:ACCOUNT`."),
        field("iqn", Text, Output, "The iSCSI name."),
    ],
};

#[rustfmt::skip]
pub const IMAGE: Kind = Kind {
    name: "image", path: "/v1/images", special: Special::Image,
    deletion: Some("It goes to the recycle bin, once the upgrade to version 0.3 is confirmed. VMs that were made from it keep their disks."),
    fields: &[
        ID, CLUSTER, NAME,
        field("source", Text, Kept, "A URL, or a file in an allowed folder of every host. `debian-13` and some other names need none.").replaces(),
        field("from_vm", Text, Kept, "The VM of which the image is a template.").replaces(),
        field("checksum", Text, Kept, "The source's checksum, such as `sha256:…`.").replaces(),
        field("checksums", Text, Kept, "The URL of a file of checksums.").replaces(),
        field("kind", Text, Kept, "`disk` or `iso`."),
        POOL, COPIES,
        field("size", Size, Output, "The size."),
    ],
};

#[rustfmt::skip]
pub const NETWORK: Kind = Kind {
    name: "network", path: "/v1/networks", special: Special::Network, deletion: None,
    fields: &[
        ID, CLUSTER, NAME,
        field("bridge", Text, Null, "A bridge that exists on the hosts. Give this or `uplink`."),
        field("uplink", Text, Null, "The device on which Holdfast creates a bridge."),
        field("vlan", Number, ZERO, "The VLAN, or 0 for none."),
        field("trunk", Text, Default(r#""""#), "The VLANs of a trunk, such as `10,20-29`.").spelt(trunk),
    ],
};

#[rustfmt::skip]
pub const RULE: Kind = Kind {
    name: "rule", path: "/v1/rules", special: Special::Rule, deletion: None,
    fields: &[
        ID, CLUSTER, NAME,
        field("kind", Text, Required, "`apart`, `together` or `only-on`.").replaces(),
        field("tags", Set, EMPTY, "The rule binds each VM that has one of these tags."),
        field("vms", Set, EMPTY, "The names of further VMs."),
        field("hosts", Set, EMPTY, "The names of the hosts, for `only-on`."),
        field("domains", Set, EMPTY, "Failure domains instead of `hosts`."),
        field("by_domain", Bool, FALSE, "True to keep the VMs in different failure domains, for `apart`.").replaces(),
        field("strict", Bool, FALSE, "True to keep a VM off rather than start it against the rule."),
    ],
};

#[rustfmt::skip]
pub const TARGET: Kind = Kind {
    name: "backup_target", path: "/v1/backup-targets", special: Special::Target,
    deletion: Some("The cluster forgets its password, without which nothing can be restored."),
    fields: &[
        ID, CLUSTER, NAME,
        field("location", Text, Required, "An allowed folder, or an address that begins with `s3:`, `rest:` or `sftp:`."),
        field("password", Text, Required, "The repository's password. Nothing can be restored without it. A new one must already open the repository.").secret(),
        field("credentials", Map, Default("{}"), "`access-key`, `secret-key` and `region`; `key-file` and `known-hosts-file`; or `rest-user` and `rest-password`.").secret(),
        field("create", Bool, FALSE, "True to create a repository if the location has none.").local(),
        field("force", Bool, Null, "True to create it even on a host's own file system, or in a folder that other hosts cannot open.").local(),
        field("chunk_bytes", Size, Null, "The unit of deduplication, if a repository is created.").local(),
        field("append_only", Bool, FALSE, "True if the cluster must delete nothing there."),
        field("bytes_per_second", Size, Default(r#""0""#), "The bandwidth of each job except a restore, or 0 for no limit."),
        field("check_bytes", Size, Default(r#""0""#), "The data that the daily check downloads, or 0 for no limit."),
        field("repository", Text, Output, "The repository's ID."),
    ],
};

#[rustfmt::skip]
pub const POLICY: Kind = Kind {
    name: "backup_policy", path: "/v1/backup-policies", special: Special::Policy,
    deletion: Some("It makes no further backups."),
    fields: &[
        ID, CLUSTER, NAME,
        field("target", Text, Required, "The backup target's name."),
        field("tags", Set, EMPTY, "The policy covers each VM that has one of these tags."),
        field("vms", Set, EMPTY, "The names of further VMs."),
        field("all", Bool, FALSE, "True to cover all VMs, standalone volumes, images and templates."),
        field("except", Set, EMPTY, "The VMs that `all` leaves out."),
        field("except_volumes", Set, Null, "The volumes that `all` leaves out."),
        field("except_images", Set, Null, "The images and templates that `all` leaves out."),
        field("volumes", Set, EMPTY, "The volumes to cover."),
        field("images", Set, Null, "The images and templates to cover."),
        field("exclude_disks", Set, EMPTY, "The volumes that backups of VMs leave out."),
        field("schedule", Block(Once, SCHEDULE), Required, "The interval and the retention."),
        field("rehearse", Block(Optional, REHEARSAL), Null, "Rehearsals, which boot each VM from its last backup."),
    ],
};

#[rustfmt::skip]
const SCHEDULE: &[Field] = &[
    field("every_seconds", Number, Default("86400"), "The interval."),
    field("offset_seconds", Number, ZERO, "The start within the interval. For a daily backup, 9000 is 02:30."),
    field("zone", Text, Null, "The time zone, such as `Europe/Berlin`. Defaults to UTC."),
    field("keep", Number, ZERO, "The number of latest backups to keep."),
    field("keep_daily", Number, ZERO, "The number of days whose last backup is kept."),
    field("keep_weekly", Number, ZERO, "The same for weeks."),
    field("keep_monthly", Number, ZERO, "The same for months."),
    field("keep_yearly", Number, ZERO, "The same for years."),
];

#[rustfmt::skip]
const REHEARSAL: &[Field] = &[
    field("every_seconds", Number, Required, "The interval, from one hour to one year."),
    field("wait_seconds", Number, Kept, "The time that a guest gets to boot."),
];

#[rustfmt::skip]
pub const USER: Kind = Kind {
    name: "user", path: "/v1/users", special: Special::User, deletion: None,
    fields: &[
        ID, CLUSTER, NAME,
        field("password", Text, Required, "The password. The user may change it, which is no drift.").secret(),
    ],
};

#[rustfmt::skip]
pub const GRANT: Kind = Kind {
    name: "grant", path: "/v1/grants", special: Special::Grant, deletion: None,
    fields: &[
        ID, CLUSTER,
        field("role", Text, Required, "`viewer`, `operator` or `admin`.").replaces(),
        field("user", Text, Null, "A local user's name, or a person's subject ID at the login provider.").replaces(),
        field("group", Text, Null, "A group at the login provider.").replaces(),
        field("login_provider", Text, Null, "The login provider's name. Omit it for a local user.").replaces(),
        field("tag", Text, Null, "The tag of the VMs to which the role is limited.").replaces(),
    ],
};
