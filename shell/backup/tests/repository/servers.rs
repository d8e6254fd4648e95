//! Servers that list their files and refuse to send them, and the number of downloads that jobs cause.

use super::*;
use holdfast_backup::Error;
use parking_lot::Mutex;
use std::io::{Read, Write};
use std::net::Shutdown;

/// Relays connections to a local port, and returns the relay's port. `inspect` sees the first line of each packet from a
/// client, and may answer it with an HTTP status.
pub(super) fn relay(
    port: u16,
    inspect: impl Fn(&str) -> Option<&'static str> + Send + Sync + 'static,
) -> u16 {
    let serve = Arc::new(move |mut near: TcpStream| {
        let mut far = TcpStream::connect(("127.0.0.1", port))?;
        let mut packet = vec![0; 1 << 16];
        near.set_nodelay(true).and(far.set_nodelay(true))?;
        let mut from = far.try_clone()?;
        let mut to = near.try_clone()?;
        std::thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));

        while let Ok(length @ 1..) = near.read(&mut packet) {
            match inspect(String::from_utf8_lossy(&packet[..length.min(200)]).lines().next().unwrap()) {
                Some(status) => write!(near, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n")?,
                None => far.write_all(&packet[..length])?,
            }
        }
        far.shutdown(Shutdown::Both)
    });

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own_port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for (near, serve) in listener.incoming().flatten().zip(std::iter::repeat(serve)) {
            std::thread::spawn(move || serve(near));
        }
    });
    own_port
}

#[derive(Default)]
struct Traffic {
    requests: usize,
    downloads: Vec<String>,
    /// The start of the paths whose download fails, and the status.
    refusal: Option<(&'static str, &'static str)>,
}

/// Serves a folder over REST.
fn serve(folder: &TempDir) -> (Server, Target, Arc<Mutex<Traffic>>) {
    let mut rclone = Command::new("rclone");
    let port = free_port();
    let traffic = Arc::<Mutex<Traffic>>::default();
    rclone.args(["serve", "restic", "-q", "--cache-objects=false", &format!("--addr=127.0.0.1:{port}")]);
    let server = Server::start(rclone.arg(folder.path()), port);
    let shared = traffic.clone();
    let port = relay(port, move |line| {
        shared.lock().requests += usize::from(line.ends_with(" HTTP/1.1"));
        let path = line.strip_prefix("GET /")?.split(' ').next().filter(|path| !path.ends_with('/'))?;
        let mut traffic = shared.lock();
        traffic.downloads.push(path.into());
        traffic.refusal.filter(|(start, _)| path.starts_with(start)).map(|(_, status)| status)
    });
    (server, target(format!("rest:http://127.0.0.1:{port}"), &[]), traffic)
}

/// Lets a server refuse one kind of file at a time. Each operation that needs those files must report a failure of the
/// storage, record no damage, and change nothing.
#[test]
fn no_operation_takes_a_refused_download_for_damage() {
    let (folder, local) = new_repository();
    let image = Image::full(BLOCK, 1);
    let backup = back_up(&local, request(1, &[&image]));
    let (_server, target, traffic) = serve(&folder);
    let repository = Repository::open(&target).unwrap();
    let id = &backup.id;
    let before = files_in(folder.path());

    // Each operation is listed with its name and the kinds of files that it cannot do without.
    let all = "config snapshots index data";
    let content = "config snapshots data";
    type Operation<'a> = &'a dyn Fn() -> Result<(), Error>;
    let operations: [(&str, &str, Operation<'_>); 11] = [
        ("open", "config keys", &|| Repository::open(&target).map(drop)),
        ("create", "config", &|| Repository::create(&target).map(drop)),
        ("list", "config snapshots", &|| repository.list().map(drop)),
        ("manifest", "config snapshots", &|| repository.manifest(id).map(drop)),
        ("forget", "config", &|| repository.forget(&[id])),
        ("restore", content, &|| repository.restore(id, 0, &mut Image::empty(BLOCK), |_, _| {})),
        ("verify", content, &|| repository.verify(id, None, |_, _| {})),
        ("back up", "config", &|| repository.backup(incremental(&backup, &image, &[]), |_, _| {}).map(drop)),
        ("check", all, &|| repository.check(Reading::Everything, |_, _| {}).map(drop)),
        ("prune", all, &|| repository.prune()),
        ("prune now", all, &|| repository.prune_now()),
    ];

    for (name, needed, operation) in operations {
        for files in needed.split(' ') {
            // Rclone gives this answer whenever its own storage fails.
            traffic.lock().refusal = Some((files, "404 Not Found"));
            let error = operation().expect_err(&format!("{name} without {files}"));
            let names_file = error.message.starts_with(&format!("GET {files}"));
            assert!(error.kind == ErrorKind::Storage && names_file, "{name} without {files}: {error}");
        }
    }

    // A restore succeeds even without the index files.
    traffic.lock().refusal = Some(("index", "404 Not Found"));
    assert_restores(&repository, &backup, 0, &image);

    // The empty prefix refuses every download. Measuring needs none.
    traffic.lock().refusal = Some(("", "503 Slow Down"));
    assert!(repository.list().unwrap_err().message.contains("503 Service Unavailable"));
    repository.measure().unwrap();

    // None of these refusals was recorded as damage, and no file has changed.
    assert_eq!((repository.bypassed_damage(), repository.bad_packs.ids().len()), (None, 0));
    assert_eq!(files_in(folder.path()), before);
}

/// Uses a repository through a server with a local cache, while `other_host` writes to its folder directly. The history is
/// the index and snapshot files of earlier backups, and a pack is a file with their data.
#[test]
fn a_backup_downloads_no_history_and_the_cache_hides_no_damage() {
    let (folder, other_host) = new_repository();
    let cache = TempDir::new().unwrap();
    let image = Image::full(BLOCK, 1);
    let (_server, mut target, traffic) = serve(&folder);
    target.cache = cache.path().to_str().map(String::from);
    let repository = Repository::open(&target).unwrap();

    // The snapshot files of these three backups will later be corrupted, truncated and deleted.
    let [corrupted, truncated, gone] =
        [1, 2, 3].map(|created| back_up(&other_host, request(created, &[&image])));
    let history = ["index", "snapshots"].map(|name| files_in(&folder.path().join(name))).concat();
    let old_packs = files_in(&folder.path().join("data"));
    let old_downloads = || {
        let all = std::mem::take(&mut traffic.lock().downloads);
        all.iter().filter(|path| history.contains(&folder.path().join(path))).count()
    };

    // The first backup downloads the history into the cache. Later operations download none of it.
    let parent = back_up(&repository, request(4, &[&image]));
    assert_eq!(old_downloads(), history.len());
    let last = back_up(&repository, incremental(&parent, &image, &[]));
    repository.forget(&[&parent.id]).unwrap();
    assert_restores(&repository, &last, 0, &image);
    assert_eq!(old_downloads(), 0);

    // Corrupt copies in the cache are no damage of the repository. All four remaining backups are listed.
    files_in(cache.path()).iter().for_each(|copy| flip_a_byte(copy));
    assert_eq!((repository.list().unwrap().len(), repository.bypassed_damage()), (4, None));

    // The listing notices a truncated and a deleted file, although the cache has copies of them.
    let name = |backup: &Backup| format!("snapshots/{}", backup.id);
    let path = |backup| folder.path().join(name(backup));
    fs::write(path(&truncated), "short").unwrap();
    fs::remove_file(path(&gone)).unwrap();
    assert_eq!(repository.list().unwrap(), [corrupted.clone(), last.clone()]);
    assert!(files_in(cache.path()).iter().all(|copy| !copy.ends_with(&gone.id)));
    fs::remove_file(path(&truncated)).unwrap();

    // This restore copies all index files into the cache again.
    assert_restores(&repository, &last, 0, &image);

    // Corrupt a snapshot file and an index file on the server. A restore and a check that reads nothing use the cached
    // copies, but a verification finds the damage.
    [&path(&corrupted), &history[0]].into_iter().for_each(|file| flip_a_byte(file));
    assert_restores(&repository, &corrupted, 0, &image);
    assert_eq!(repository.verify(&corrupted.id, None, |_, _| {}).unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(repository.check(Reading::Nothing, |_, _| {}).unwrap(), Findings::default());

    // An old pack may be listed only in the damaged index file. Nothing would then need or read that pack.
    let is_new_pack = |copy: &Path| {
        copy.parent().unwrap().ends_with("data")
            && old_packs.iter().all(|old| old.file_name() != copy.file_name())
    };
    let pack = files_in(cache.path()).into_iter().find(|copy| is_new_pack(copy)).unwrap();
    let pack = pack.file_name().unwrap().to_str().unwrap();
    flip_a_byte(&folder.path().join(format!("data/{pack:.2}/{pack}")));

    // Check both halves of the data. The second check must have found all three corrupt files, and pruning must refuse to
    // run.
    let [_, found] = [0, 1].map(|number| repository.check(slice(number, 2), |_, _| {}).unwrap());
    assert!(found.snapshots == [name(&corrupted)] && history[0].ends_with(&found.files[0]), "{found:?}");
    assert!(found.bad_packs.contains(pack), "{found:?}");
    assert_eq!(repository.prune_now().unwrap_err().kind, ErrorKind::Damaged);
}

#[test]
fn each_check_proves_the_servers_own_file_of_a_latest_backup() {
    let (folder, _) = with_history(1, 1);
    let cache = TempDir::new().unwrap();
    let (_server, mut target, _) = serve(&folder);
    target.cache = cache.path().to_str().map(String::from);
    let repository = Repository::open(&target).unwrap();
    let file = format!("snapshots/{}", repository.list().unwrap()[0].id);
    flip_a_byte(&folder.path().join(&file));
    assert_eq!(repository.check(Reading::Nothing, |_, _| {}).unwrap().snapshots, [file]);
}

fn slice(number: u64, count: u64) -> Reading {
    Reading::Slice { number, count, from: 0, bytes_max: None }
}

/// Returns a request whose data no other VM and no other night has.
fn nightly(vm: u64, night: u64) -> NewBackup {
    let name = format!("vm-{vm}");
    let number = night << 16 | vm;
    NewBackup {
        owner: name.clone(),
        description: name.clone(),
        name,
        ..request(number, &[&Image::full(BLOCK, number)])
    }
}

/// Returns a pruned repository with a backup of each VM from each night.
fn with_history(vms: u64, nights: u64) -> (TempDir, Repository) {
    let (folder, local) = new_repository();
    let aside = TempDir::new().unwrap();
    // This backup supplies the chunk of zeros, which all others share.
    let first = back_up(&local, request(0, &[]));
    let shared = files_in(folder.path());
    let mut moved = Vec::new();
    let hidden = |file: &Path| aside.path().join(file.file_name().unwrap());
    for vm in 0..vms {
        (0..nights).for_each(|night| _ = back_up(&local, nightly(vm, night)));
        // The next VM's backups are much faster if they need not decode these files.
        for file in files_in(folder.path()).into_iter().filter(|file| !shared.contains(file)) {
            fs::rename(&file, hidden(&file)).unwrap();
            moved.push(file);
        }
    }
    moved.iter().for_each(|file| fs::rename(hidden(file), file).unwrap());
    local.forget(&[first.id]).and_then(|()| local.prune_now()).unwrap();
    (folder, local)
}

/// Returns the downloads of a backup, the check and the pruning in each of the nights that follow a history.
///
/// The history has a backup of each of the `vms` from each earlier night. The daily check reads one of `slices` shares of
/// the data. The result has three counts for each night.
fn count_downloads(vms: u64, nights: std::ops::Range<u64>, slices: u64, keep_unused: Duration) -> Vec<usize> {
    let (folder, other_host) = with_history(vms, nights.start);
    let cache = TempDir::new().unwrap();
    let (_server, mut target, traffic) = serve(&folder);
    target.cache = cache.path().to_str().map(String::from);
    let mut repository = Repository::open(&target).unwrap();
    let mut all = Vec::new();
    repository.settings.keep_unused = keep_unused;

    let count = |job: &str| {
        let Traffic { requests, downloads, .. } = std::mem::take(&mut *traffic.lock());
        println!("figure: {job}: {requests} requests, of which {} are downloads", downloads.len());
        downloads.len()
    };

    repository.check(Reading::Nothing, |_, _| {}).unwrap();
    count("a check with an empty cache");

    for night in nights {
        back_up(&repository, nightly(0, night));
        all.push(count("one backup"));

        // Another host backs up the remaining VMs, and forgets the oldest night.
        (1..vms).for_each(|vm| _ = back_up(&other_host, nightly(vm, night)));
        let oldest = other_host.list().unwrap().into_iter().take(vms as usize).map(|backup| backup.id);
        other_host.forget(&Vec::from_iter(oldest)).unwrap();

        let found = repository.check(slice(night, slices), |_, _| {}).unwrap();
        assert_eq!(Findings { read_bytes: 0, ..found }, Findings::default());
        all.push(count("the daily check"));

        repository.prune().unwrap();
        all.push(count("the pruning"));
    }

    // The repository must still be sound after all these nights.
    let found = other_host.check(Reading::Everything, |_, _| {}).unwrap();
    assert_eq!(Findings { read_bytes: 0, ..found }, Findings::default());
    all
}

/// `./x test backup-cost` sets a size. The test then prints the figures of two nights with real slices and rewritten
/// packs.
#[test]
fn the_downloads_of_a_night_do_not_grow_with_the_history() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some((vms, kept)) = number("HOLDFAST_BACKUP_VMS").zip(number("HOLDFAST_BACKUP_KEPT")) {
        count_downloads(vms, kept..kept + 2, 24, Duration::ZERO);
        return;
    }
    // The slice is empty and no pack is rewritten, so that the counts do not depend on chance.
    let [short, long] = [2, 6].map(|kept| count_downloads(1, kept..kept + 1, u64::MAX, Duration::MAX));
    assert_eq!(short, long);
}

#[test]
fn a_listing_that_runs_out_of_time_continues_where_it_stopped() {
    let (folder, local) = with_history(1, 10);
    let cache = TempDir::new().unwrap();
    let (_server, mut target, traffic) = serve(&folder);
    target.cache = cache.path().to_str().map(String::from);
    target.options.listing_seconds = Some(0);
    let repository = Repository::open(&target).unwrap();
    assert_eq!(repository.list().unwrap_err().kind, ErrorKind::Unfinished);
    assert_eq!((0..10).find_map(|_| repository.list().ok()), Some(local.list().unwrap()));
    assert_eq!(traffic.lock().downloads.iter().filter(|it| it.starts_with("snapshots")).count(), 10);
    // Without a cache, each retry would start from the beginning, and never finish.
    fs::remove_dir_all(cache.path()).unwrap();
    assert_eq!(repository.list(), local.list());
}

#[test]
fn limited_checks_together_read_every_pack_once() {
    let (folder, repository) = new_repository();
    (1..4).for_each(|seed| _ = back_up(&repository, request(seed, &[&Image::full(16 * BLOCK, seed)])));
    let packs = files_in(&folder.path().join("data"));
    for (limit, most) in
        [(24 * BLOCK, 24 * BLOCK), (1, packs.iter().map(|pack| size_of(pack)).max().unwrap())]
    {
        let mut next = Some(0);
        let mut total = 0;
        while let Some(from) = next {
            let reading = Reading::Slice { number: 0, count: 1, from, bytes_max: Some(limit) };
            let found = repository.check(reading, |_, _| {}).unwrap();
            assert!((1..=most).contains(&found.read_bytes), "{found:?}");
            next = found.unread_from;
            total += found.read_bytes;
        }
        assert_eq!(total, packs.iter().map(|pack| size_of(pack)).sum::<u64>());
    }
}

/// Lets the server refuse (withhold) the index file or the snapshot file of the first backup. Backups and restores must
/// work without it. Checks and pruning need every file, so they must report a failure of the storage.
#[test]
fn one_withheld_file_stops_only_checks_and_pruning() {
    let (folder, local) = new_repository();
    let image = Image::full(BLOCK, 1);
    let cache = TempDir::new().unwrap();
    let first = back_up(&local, request(1, &[&image]));
    let (_server, mut target, traffic) = serve(&folder);
    target.cache = cache.path().to_str().map(String::from);
    let repository = Repository::open(&target).unwrap();
    let refuse = |start| traffic.lock().refusal = Some((start, "403 Forbidden"));
    let [index_file, snapshot_file] =
        ["index", "snapshots"].map(|kind| files_in(&folder.path().join(kind)).remove(0));

    // The cache has a copy of the parent's snapshot file in the second round, but not in the third.
    for file in [&index_file, &snapshot_file, &snapshot_file] {
        refuse(&*file.strip_prefix(folder.path()).unwrap().display().to_string().leak());
        let next = back_up(&repository, incremental(&first, &image, &[]));
        assert_restores(&repository, &next, 0, &image);
        assert_eq!(repository.check(Reading::Everything, |_, _| {}).unwrap_err().kind, ErrorKind::Storage);
        assert_eq!(repository.prune_now().unwrap_err().kind, ErrorKind::Storage);
    }

    // The three new backups are listed, and the first is reported as withheld. Forgetting it lets the check pass again.
    let (readable, withheld) = repository.list_readable().unwrap();
    assert_eq!(readable.len(), 3);
    assert!(withheld.keys().eq([&first.id]), "only the first backup must be withheld");
    repository.forget(&[&first.id]).unwrap();
    assert_eq!(repository.check(Reading::Nothing, |_, _| {}).unwrap(), Findings::default());

    // A backup that cannot read its own files back has found no damage either.
    for kind in ["data", "index", "snapshots"] {
        refuse(kind);
        assert_eq!(repository.backup(request(9, &[&image]), |_, _| {}).unwrap_err().kind, ErrorKind::Storage);
    }
    assert_eq!(repository.bypassed_damage(), None);
}

#[test]
fn a_backup_stores_again_what_a_withheld_pack_of_its_parent_holds() {
    let (folder, local) = new_repository();
    let image = Image::full(BLOCK, 1);
    let first = back_up(&local, request(1, &[&image]));
    let (_server, target, traffic) = serve(&folder);
    let repository = Repository::open(&target).unwrap();
    let refuse = |pack: &Path| {
        let name = format!("data/{}", pack.file_name().unwrap().display());
        traffic.lock().refusal = Some((name.leak(), "403 Forbidden"));
    };

    // The smaller pack has the folders, and the other one has the manifest and the data.
    let mut packs = files_in(&folder.path().join("data"));
    packs.sort_by_key(|pack| size_of(pack));
    let backups = [&packs[0], &packs[1]].map(|pack| {
        refuse(pack);
        let (next, cost) = repository.backup(incremental(&first, &image, &[]), |_, _| {}).unwrap();
        assert_eq!(cost.read_bytes, BLOCK);
        assert_restores(&repository, &next, 0, &image);
        next
    });

    // The data is now in two packs, and a restore may try either one first.
    let new = files_in(&folder.path().join("data")).into_iter().filter(|pack| !packs.contains(pack));
    refuse(&new.max_by_key(|pack| size_of(pack)).unwrap());
    assert_restores(&repository, &backups[1], 0, &image);
    assert_eq!((repository.bypassed_damage(), repository.bad_packs.ids().len()), (None, 0));
}

#[test]
fn a_pruning_that_cannot_read_keeps_the_reserve() {
    let (folder, repository) = new_repository();
    assert!(repository.measure().unwrap() > 0);
    let snapshots = folder.path().join("snapshots");
    fs::remove_dir(&snapshots).and_then(|()| fs::write(&snapshots, "")).unwrap();
    let before = files_in(folder.path());
    for result in [repository.prune(), repository.prune_now()] {
        assert_eq!(result.unwrap_err().kind, ErrorKind::Storage);
    }
    assert_eq!(files_in(folder.path()), before);
}
