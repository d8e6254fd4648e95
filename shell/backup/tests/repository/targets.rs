//! Locks beside plain restic, and targets on a REST server and in an S3 bucket.

use super::*;
use holdfast_backup::Access;

#[test]
fn a_refreshed_lock_keeps_restic_out_and_a_lost_one_publishes_nothing() {
    let (folder, mut repository) = new_repository();
    let locks = || files_in(&folder.path().join("locks"));
    let other = Repository::open(&in_folder(folder.path())).unwrap();
    let beside = || {
        let refusal = restic(folder.path()).arg("prune").output().unwrap().stderr;
        assert!(String::from_utf8_lossy(&refusal).contains("already locked"));
        assert_eq!(other.prune_now().unwrap_err().kind, ErrorKind::Locked);
        other.prune().unwrap();
        run(restic(folder.path()).args(["unlock", "--remove-all"]));
        repository.backup(request(1, &[&Image::full(BLOCK, 1)]), |_, _| {})
    };
    assert_eq!(repository.locked(Access::Add, beside).unwrap_err().kind, ErrorKind::Locked);
    assert_eq!(snapshot_count(&folder), 0);

    repository.settings.refresh_locks = Duration::from_millis(20);
    let refreshed = || {
        let first = locks();
        wait_until(|| locks().iter().all(|lock| !first.contains(lock)));
        repository.backup(request(1, &[&Image::full(BLOCK, 1)]), |_, _| {})
    };
    repository.locked(Access::Add, refreshed).unwrap();
    assert!(locks().is_empty());
}

#[test]
fn a_backup_that_ends_during_a_pruning_is_no_damage() {
    let (folder, repository) = new_repository();
    let other_host = Repository::open(&in_folder(folder.path())).unwrap();
    std::thread::scope(|scope| {
        let backups = scope.spawn(move || {
            (1..=20).for_each(|n| _ = back_up(&other_host, request(1, &[&Image::full(BLOCK, n)])));
        });
        while !backups.is_finished() {
            if let Err(error) = repository.prune() {
                assert_eq!(error.kind, ErrorKind::Locked, "{error}");
            }
        }
    });
    repository.prune().unwrap();
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn a_backup_by_restic_keeps_pruning_out() {
    let (folder, repository) = new_repository();
    let _restic = Server(
        restic(folder.path()).args(["backup", "-q", "--stdin"]).stdin(Stdio::piped()).spawn().unwrap(),
    );
    wait_until(|| {
        files_in(&folder.path().join("locks")).iter().any(|lock| lock.file_name().unwrap().len() == 64)
    });
    assert_eq!(repository.prune().unwrap_err().kind, ErrorKind::Locked);
    back_up(&repository, request(1, &[&Image::full(BLOCK, 1)]));
}

#[test]
fn backups_work_over_rest() {
    let folder = TempDir::new().unwrap();
    let port = free_port();
    let mut rclone = Command::new("rclone");
    rclone.args(["serve", "restic", "-q", "--user=a", "--pass=b\"\\", &format!("--addr=127.0.0.1:{port}")]);
    let _server = Server::start(rclone.arg(folder.path()), port);
    exercise(&target(
        format!("rest:http://127.0.0.1:{port}"),
        &[("rest-user", "a"), ("rest-password", "b\"\\")],
    ));
    run(restic(folder.path()).args(["check", "--read-data"]));
}

/// Starts SeaweedFS, and returns it with its S3 endpoint.
///
/// Returns `None` and records the test as skipped if the program `weed` is not installed.
fn start_s3(folder: &Path) -> Option<(Server, String)> {
    if Command::new("weed").arg("version").output().is_err() {
        let line = "backups over S3: install micromamba, or put SeaweedFS's program weed on the PATH\n";
        print!("skipped: {line}");
        // `./x test` ends with the lines of this file.
        if let Some(record) = std::env::var_os("HOLDFAST_RECORD") {
            let file = fs::File::options().create(true).append(true).open(Path::new(&record).join("skipped"));
            io::Write::write_all(&mut file.unwrap(), line.as_bytes()).unwrap();
        }
        return None;
    }

    let users = r#"{"identities": [{"name": "a", "actions": ["Admin"],
        "credentials": [{"accessKey": "backup-user", "secretKey": "backup-secret"}]}]}"#;
    fs::write(folder.join("users"), users).unwrap();

    let mut weed = Command::new("weed");
    let port = free_port();
    weed.args("-logtostderr server -dir=. -ip=127.0.0.1 -s3 -s3.config=users -s3.port.iceberg=0".split(' '));
    weed.args("-master.volumeSizeLimitMB=64 -volume.max=40 -master.telemetry=false".split(' '));
    for (part, port) in
        [("master", free_port()), ("volume", free_port()), ("filer", free_port()), ("s3", port)]
    {
        weed.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={}", free_port())]);
    }

    Some((
        Server::start(weed.current_dir(folder).stderr(Stdio::null()), port),
        format!("http://127.0.0.1:{port}"),
    ))
}

/// Uses a real S3 server with two buckets: `plain` for normal use, and `locked` with Object Lock, which keeps old versions
/// of files. The intruder has the backup user's credentials.
#[test]
fn backups_work_over_s3_and_object_lock_keeps_them_from_an_intruder() {
    let folder = TempDir::new().unwrap();
    let copy = TempDir::new().unwrap();
    let Some((_server, endpoint)) = start_s3(folder.path()) else { return };

    let s3 = |method: &str, path: &str, rest: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args("-s --aws-sigv4 aws:amz:us-east-1:s3 -u backup-user:backup-secret -X".split(' '))
            .arg(method);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: application/xml"]);
        run(curl.args(rest).arg(format!("{endpoint}/{path}")))
    };
    let login = |bucket, secret| {
        target(format!("s3:{endpoint}/{bucket}/a"), &[("access-key", "backup-user"), ("secret-key", secret)])
    };

    // All operations work in a plain bucket. The error for a wrong secret must not reveal that secret.
    s3("PUT", "plain", &["-f"]);
    exercise(&login("plain", "backup-secret"));
    let error = Repository::open(&login("plain", "hunter2-hunter2")).unwrap_err();
    assert!(error.kind == ErrorKind::Storage && !error.message.contains("hunter2"), "{error}");

    // A relay throttles the downloads of some files, which must count as a failure of the storage.
    for files in ["config", "snapshots/"] {
        let port = servers::relay(endpoint.rsplit(':').next().unwrap().parse().unwrap(), move |line| {
            line.starts_with(&format!("GET /plain/a/{files}")).then_some("503 Slow Down")
        });
        let throttled = Target {
            location: format!("s3:http://127.0.0.1:{port}/plain/a"),
            ..login("plain", "backup-secret")
        };
        let error = Repository::open(&throttled).and_then(|repository| repository.list()).unwrap_err();
        assert!(error.kind == ErrorKind::Storage && error.message.contains("status code: 503"), "{error}");
    }

    let through = |inspect: fn(&str) -> bool| {
        let port = endpoint.rsplit(':').next().unwrap().parse().unwrap();
        let port = servers::relay(port, move |line| inspect(line).then_some("403 Forbidden"));
        Target { location: format!("s3:http://127.0.0.1:{port}/plain/a"), ..login("plain", "backup-secret") }
    };
    pruning_aborts_only_its_own_old_uploads(&login("plain", "backup-secret"), &s3);
    refusals_by_s3_are_explained(&through);

    // Store a backup in a bucket that keeps each version for a day.
    let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
        <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    s3("PUT", "locked", &["-fH", "x-amz-bucket-object-lock-enabled: true"]);
    s3("PUT", "locked?object-lock=", &["-fd", rule]);

    let mut locked = login("locked", "backup-secret");
    let image = Image::full(PART, 1);
    locked.options.is_append_only = true;
    let backup = back_up(&Repository::create(&locked).unwrap(), request(1, &[&image]));

    // Note the time before the attack, and wait for the next second.
    let now = || run(Command::new("date").args(["-u", "+%FT%TZ"]));
    let before = now();
    wait_until(|| now() != before);

    // The intruder overwrites and deletes every file, but cannot delete its locked version.
    for version in s3("GET", "locked?versions=", &["-f"]).split("<Version>").skip(1) {
        let field = |tag| version.split_once(tag).unwrap().1.split_once('<').unwrap().0;
        let path = format!("locked/{}", field("<Key>"));
        s3("PUT", &path, &["-d", "ransom"]);
        s3("DELETE", &path, &[]);
        assert!(
            s3("DELETE", &format!("{path}?versionId={}", field("<VersionId>")), &[]).contains("AccessDenied")
        );
    }

    // The versions from before the attack still form a whole repository.
    let mut rclone = Command::new("rclone");
    rclone.args([
        "copy",
        "--s3-provider=Other",
        "--s3-endpoint",
        &endpoint,
        "--s3-version-at",
        before.trim(),
    ]);
    rclone.args([
        "--s3-access-key-id=backup-user",
        "--s3-secret-access-key=backup-secret",
        "--exclude=/locks/**",
    ]);
    run(rclone.env_remove("AWS_CA_BUNDLE").arg(":s3:locked/a").arg(copy.path()));
    assert_restores(&Repository::open(&in_folder(copy.path())).unwrap(), &backup, 0, &image);
}

/// The repository is the folder `a` of the bucket `plain`. `s3` sends a request with a method, a path and options of curl.
fn pruning_aborts_only_its_own_old_uploads(target: &Target, s3: &dyn Fn(&str, &str, &[&str]) -> String) {
    let id = "ab".repeat(32);
    let own = [format!("a/data/ab/{id}"), format!("a/index/{id}")];
    let foreign = [format!("a/nested/index/{id}"), format!("ab/index/{id}")];
    for key in own.iter().chain(&foreign) {
        let begun = s3("POST", &format!("plain/{key}?uploads="), &["-f"]);
        let upload = begun.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0;
        if *key != own[1] {
            s3("PUT", &format!("plain/{key}?partNumber=1&uploadId={upload}"), &["-fd", "part"]);
        }
    }
    let remaining = || {
        let listing = s3("GET", "plain?uploads=", &["-f"]);
        let all = own.iter().chain(&foreign).map(|key| listing.contains(&format!("<Key>{key}<")));
        Vec::from_iter(all)
    };

    let mut repository = Repository::open(target).unwrap();
    repository.prune().unwrap();
    assert_eq!(remaining(), [true; 4], "a running backup may own them");

    // This server tells no age of an upload without a part.
    repository.settings.keep_unused = Duration::from_millis(1);
    repository.prune().unwrap();
    assert_eq!(remaining(), [false, true, true, true]);

    repository.prune_now().unwrap();
    assert_eq!((remaining(), repository.remaining_uploads()), (vec![false, false, true, true], None));
}

/// `through` returns the target behind a relay, which refuses the requests whose first line the given function selects.
fn refusals_by_s3_are_explained(through: &dyn Fn(fn(&str) -> bool) -> Target) {
    let repository =
        Repository::open(&through(|line| line.contains("uploads") && line.starts_with("GET"))).unwrap();
    repository.prune_now().unwrap();
    let warning = repository.remaining_uploads().unwrap().message;
    assert!(warning.contains("403") && warning.contains("s3:ListBucketMultipartUploads"), "{warning}");

    // The list of the keys still works, as it does if only a later page of a long list fails.
    let repository = Repository::open(&through(|line| line.contains("prefix=a%2Fsnapshots"))).unwrap();
    let message = repository.list().unwrap_err().message;
    assert!(message.contains("403") && !message.contains("0x"), "{message}");
}

#[test]
fn a_remembered_key_replaces_neither_the_password_nor_the_key_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut target = in_folder(folder.path());
    Repository::create(&target).unwrap();
    target.options.unlocked = Repository::open(&target).unwrap().unlocked.clone();
    assert!(target.options.unlocked.is_some() && Repository::open(&target).is_ok());
    let refusal = |target: &Target| Repository::open(target).err().map(|error| error.kind);
    assert_eq!(
        refusal(&Target { password: "another password".into(), ..target.clone() }),
        Some(ErrorKind::WrongPassword)
    );
    let key = Path::new(&target.location).join("keys").read_dir().unwrap().next().unwrap().unwrap().path();
    let mut fields: serde_json::Value = serde_json::from_slice(&std::fs::read(&key).unwrap()).unwrap();
    fields["N"] = 2.into();
    std::fs::write(key, fields.to_string()).unwrap();
    assert_eq!(refusal(&target), Some(ErrorKind::Damaged));
}
