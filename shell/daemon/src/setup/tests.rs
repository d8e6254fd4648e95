//! Tests of `init` and `join`. The `join` tests use a real host.

use super::*;
use crate::testing::TestHost;
use holdfast_api::ErrorKind;
use holdfast_api::disk_spec::{DiskSpecError, MIN_DISK_BYTES};
use holdfast_storage::disks::new_disk;
use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};

fn options(dir: &Path, disks: &[&str]) -> SetupOptions {
    SetupOptions {
        management_address: None,
        dir: dir.into(),
        address: "127.200.0.1".parse().unwrap(),
        name: "alpha".into(),
        ports: Ports::default(),
        disks: disks.iter().map(|d| d.parse().unwrap()).collect(),
        wipe: false,
        is_for_unit: false,
    }
}

fn sparse(path: &Path, size: u64) {
    fs::File::create(path).unwrap().set_len(size).unwrap();
}

fn init_in(options: &SetupOptions) -> Result<Initialized, SetupError> {
    init(options, "lab", &mut |_, _| {})
}

async fn join_with(options: &SetupOptions, token: &JoinToken) -> Result<Joined, SetupError> {
    join(options, token, false, &mut |_, _| {}).await
}

/// `options` and `init_in` set up the host `alpha` at 127.200.0.1, in the cluster `lab`.
#[test]
fn init_leaves_everything_that_the_first_run_needs() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("one");
    let disk = folder.path().join("disk");
    sparse(&disk, MIN_DISK_BYTES);

    let done = init_in(&options(&path, &[disk.to_str().unwrap()])).unwrap();

    let dir = DataDir::new(&path);
    let config = dir.load_config().unwrap();
    assert_eq!(config, Config::new("127.200.0.1".parse().unwrap()));
    let identity = Identity::load(&dir.identity()).unwrap();
    assert_eq!((identity.host(), identity.cluster()), (HostId(1), done.cluster));

    // Both tokens pin this cluster's certificate authority.
    let pin = identity.pin();
    assert_eq!(dir.load_admin_token().unwrap().pin, pin);
    assert_eq!((done.token.pin, done.token.address), (pin, config.api_address()));

    let bootstrap = dir.load_bootstrap().unwrap().unwrap();
    assert_eq!((bootstrap.cluster, bootstrap.cluster_name.as_str()), (done.cluster, "lab"));
    assert_eq!(bootstrap.disks.len(), 1);
    assert_eq!(bootstrap.disks[0].path, disk);
    let token_hash = to_hex(&done.token.secret.hash());
    assert_eq!(
        bootstrap.start,
        BootstrapMode::Init {
            host_name: "alpha".into(),
            token_hash,
            token_expires_ms: done.token_expires_ms
        }
    );

    // Only the owner may read the directory and the admin token.
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::metadata(dir.admin_token_file()).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_folder_of_a_host_is_not_set_up_twice() {
    let folder = tempfile::tempdir().unwrap();
    let options = options(folder.path(), &[]);
    init_in(&options).unwrap();
    let before = fs::read(folder.path().join("identity/ca.pem")).unwrap();
    let error = init_in(&options).unwrap_err();
    assert!(matches!(error, SetupError::InUse { .. }), "{error}");
    assert_eq!(fs::read(folder.path().join("identity/ca.pem")).unwrap(), before);
}

#[test]
fn a_disk_with_data_is_refused_and_untouched_until_it_may_be_wiped() {
    let folder = tempfile::tempdir().unwrap();
    let disk = folder.path().join("disk");
    sparse(&disk, MIN_DISK_BYTES);
    fs::File::options().write(true).open(&disk).unwrap().write_all_at(b"EFI PART", 512).unwrap();
    let mut options = options(&folder.path().join("one"), &[disk.to_str().unwrap()]);
    let error = init_in(&options).unwrap_err();
    assert!(error.to_string().contains("holds data already"), "{error}");
    assert!(error.to_string().contains("`wipe`"), "{error}");
    assert!(!options.dir.exists(), "nothing was made");
    let mut head = [0; 8];
    fs::File::open(&disk).unwrap().read_exact_at(&mut head, 512).unwrap();
    assert_eq!(&head, b"EFI PART");
    options.wipe = true;
    init_in(&options).unwrap();
    fs::File::open(&disk).unwrap().read_exact_at(&mut head, 512).unwrap();
    assert_eq!(head, [0; 8]);
}

#[test]
fn disks_that_cannot_be_used_say_why_and_what_next() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    sparse(Path::new(&path("small")), 4096);
    sparse(Path::new(&path("large")), 2 << 30);

    // Each disk must be refused with the given message. The last one is larger than the file system, and
    // fails because a disk file's space is reserved in full.
    let cases = [
        (path("none"), "does not exist; name a device, or add a size"),
        (path("small"), "the minimum for a disk is 1 GiB"),
        (folder.path().display().to_string(), "is neither a block device nor a file"),
        (format!("{}:4096T", path("huge")), "file system has only"),
    ];
    for (spec, says) in cases {
        let error = init_in(&options(&folder.path().join("one"), &[&spec])).unwrap_err();
        assert!(error.to_string().contains(says), "{spec}: {error}");
        assert_eq!(error.exit_code(), 1);
    }

    // An existing file must have the stated size.
    let spec = DiskSpec { path: path("large").into(), size: Some(3 << 30) };
    let error = new_disk::claim(&spec, false).unwrap_err().to_string();
    assert!(error.contains("exists with 2 GiB, not 3 GiB"), "{error}");

    // The text after a colon is a size, but the colons in a device's path must not yield one.
    assert_eq!("x:1M".parse::<DiskSpec>(), Err(DiskSpecError::TooSmall("1 MiB".into())));
    assert!(matches!("x:1Z".parse::<DiskSpec>(), Err(DiskSpecError::Size(_))));
    assert_eq!(":1G".parse::<DiskSpec>(), Err(DiskSpecError::NoPath));
    let by_path: DiskSpec =
        "/dev/disk/by-path/pci-0000:00:1f.2".parse().unwrap_or(DiskSpec { path: "".into(), size: None });
    assert!(by_path.size.is_none());
}

#[test]
fn bad_names_and_addresses_are_refused_before_anything_is_made() {
    let folder = tempfile::tempdir().unwrap();
    let good = options(&folder.path().join("one"), &[]);
    let long = SetupOptions { name: "x".repeat(300), ..good.clone() };
    let any = SetupOptions { address: "0.0.0.0".parse().unwrap(), ..good.clone() };
    for bad in [long, any] {
        let error = init_in(&bad).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{error}");
        assert!(error.to_string().len() < 250, "{error}");
    }
    assert_eq!(init(&good, "Lab!", &mut |_, _| {}).unwrap_err().exit_code(), 2);
    assert!(!good.dir.exists());
}

#[test]
fn a_taken_port_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let other = std::net::TcpListener::bind("127.200.0.1:0").unwrap();
    let ports = Ports { host: other.local_addr().unwrap().port(), ..Ports::default() };
    let refused = init_in(&SetupOptions { ports, ..options(folder.path(), &[]) });
    assert!(matches!(refused, Err(SetupError::PortTaken { .. })));
}

/// A second host, which `options` names `alpha`, joins the running host's cluster `lab`. A third one then tries the same
/// token.
#[tokio::test]
async fn a_host_joins_with_a_token_once() {
    let first = TestHost::start().await;
    let folder = &first.folder;
    let token = first.join_token().await;
    let two = options(&folder.path().join("two"), &[]);

    let joined = join_with(&two, &token).await.unwrap();
    assert_eq!((joined.host, joined.cluster_name.as_str()), (HostId(2), "lab"));

    let dir = DataDir::new(&two.dir);
    let identity = Identity::load(&dir.identity()).unwrap();
    assert_eq!(
        (identity.host(), identity.cluster()),
        (HostId(2), Identity::load(&first.dir.identity()).unwrap().cluster())
    );

    // The new host holds the certificate authority's key, so it can admit other hosts.
    Authority::load(&dir.identity()).unwrap();
    assert_eq!(dir.load_admin_token().unwrap(), first.admin_token);
    let start = dir.load_bootstrap().unwrap().unwrap().start;
    assert_eq!(start, BootstrapMode::Join);

    // The roster lists all members, including the new host.
    let members = dir.load_members().unwrap().unwrap();
    assert_eq!((members.next_host, members.members.len()), (3, 2));
    assert_eq!(
        members.members[&HostId(1)].address,
        first.dir.load_config().unwrap().host_address().to_string()
    );
    assert_eq!(members.members[&HostId(2)].key, identity.key());

    let three = SetupOptions {
        name: "gamma".into(),
        address: [127, 200, 0, 3].into(),
        dir: folder.path().join("three"),
        ..two
    };
    let error = join_with(&three, &token).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("already used by alpha; create a new token with `holdfast join-token create`"),
        "{error}"
    );
}

/// A folder in the place of `admin.token` interrupts the first attempt, after the cluster has admitted the host.
#[tokio::test]
async fn an_interrupted_join_is_repeated_only_by_the_holder_of_its_key() {
    let first = TestHost::start().await;
    let token = first.join_token().await;
    let two = options(&first.folder.path().join("two"), &[]);
    let obstacle = two.dir.join("admin.token");
    fs::create_dir_all(&obstacle).unwrap();
    assert!(matches!(join_with(&two, &token).await, Err(SetupError::Config(_))));

    // A thief knows the token, and the host's name, address and public key.
    let identity = DataDir::new(&two.dir).identity();
    let key = HostKey::load(&identity.join("host.key")).unwrap();
    let own = HostKey::generate().unwrap();
    let proof = |key, hash| Some(to_hex(&join_key::prove(key, &hash).unwrap()));
    let hash = token.secret.hash();
    for (named, proof) in
        [(&key, None), (&key, proof(&own, hash)), (&key, proof(&key, [0; 32])), (&own, proof(&own, hash))]
    {
        let request = JoinRequest {
            secret: token.secret.to_hex(),
            name: two.name.clone(),
            address: two.address.to_string(),
            host_port: two.ports.host,
            public_key: to_hex(named.public()),
            formats: supported_formats(),
            proof,
            ..JoinRequest::default()
        };
        let answer = Client::without_token(token.address, token.pin).send(&JOIN, (), &request).await;
        assert_eq!(answer.unwrap_err().kind, ErrorKind::TokenUsed);
    }

    fs::remove_dir(&obstacle).unwrap();
    assert_eq!(join_with(&two, &token).await.unwrap().host, HostId(2));
    assert_eq!(Identity::load(&identity).unwrap().key(), key.hash());
    assert_eq!(fs::read_dir(&identity).unwrap().count(), 4, "the saved key is gone");
}

#[tokio::test]
async fn a_failed_join_gives_the_reason_and_leaves_no_host() {
    let first = TestHost::start().await;
    let folder = &first.folder;
    let good = first.join_token().await;
    let free = { std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap() };
    let cases = [
        (JoinToken { secret: Secret::generate(), ..good }, "not known to the cluster; create a new token"),
        (JoinToken { pin: CaPin([9; 32]), ..good }, "belong to different clusters"),
        (JoinToken { address: free, ..good }, "connection refused"),
    ];
    let two = options(&folder.path().join("two"), &[]);
    for (token, says) in cases {
        let error = join_with(&two, &token).await.unwrap_err();
        assert!(error.to_string().contains(says), "{error}");
        assert_eq!(error.exit_code(), 1);
        assert!(!DataDir::new(&two.dir).config_file().exists());
    }
    // A local validation error does not consume the token.
    let error = join_with(&options(&two.dir, &["/none/at/all"]), &good).await.unwrap_err();
    assert!(matches!(error, SetupError::Disk(_)), "{error}");
    assert_eq!(good.address, first.address);
    join_with(&two, &good).await.unwrap();
}

#[tokio::test]
async fn a_setup_that_fails_has_wiped_no_disk() {
    let first = TestHost::start().await;
    let folder = &first.folder;
    let disk = folder.path().join("disk");
    sparse(&disk, MIN_DISK_BYTES);
    let file = fs::File::options().read(true).write(true).open(&disk).unwrap();
    file.write_all_at(b"EFI PART", 512).unwrap();
    let wiping = |disks: &[&str]| SetupOptions { wipe: true, ..options(&folder.path().join("two"), disks) };
    let disk = disk.to_str().unwrap();
    let huge = format!("{}/huge:4096T", folder.path().display());
    assert!(matches!(init_in(&wiping(&[disk, &huge])), Err(SetupError::Disk(_))));
    let unknown = JoinToken { secret: Secret::generate(), ..first.join_token().await };
    assert!(matches!(join_with(&wiping(&[disk]), &unknown).await, Err(SetupError::Refused(_))));
    let mut head = [0; 8];
    file.read_exact_at(&mut head, 512).unwrap();
    assert_eq!(&head, b"EFI PART");
}
