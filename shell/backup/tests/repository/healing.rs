//! Damage is found, and the next backup stores the data again.

use super::*;

fn largest_pack(folder: &TempDir) -> PathBuf {
    files_in(&folder.path().join("data")).into_iter().max_by_key(|path| size_of(path)).unwrap()
}

#[test]
fn the_slices_find_a_changed_pack_and_the_next_backup_heals_it_without_deleting_a_file() {
    let (folder, repository) = new_repository();
    let image = Image::full(64 * BLOCK, 1);
    let first = back_up(&repository, request(1, &[&image]));
    flip_a_byte(&largest_pack(&folder));
    let affected = |reading| repository.check(reading, |_, _| {}).unwrap().backups;
    assert!(affected(Reading::Nothing).is_empty());
    assert!((7..10).any(
        |number| affected(Reading::Slice { number, count: 3, from: 0, bytes_max: None }) == [&*first.id]
    ));

    let before = ["data", "index"].map(|name| files_in(&folder.path().join(name))).concat();
    let second = back_up(&repository, incremental(&first, &image, &[]));
    assert!(affected(Reading::Nothing).is_empty() && before.iter().all(|file| file.exists()));
    // After a disaster, a new cluster does not know the bad pack.
    let stranger = Repository::open(&in_folder(folder.path())).unwrap();
    [first, second].iter().for_each(|backup| assert_restores(&stranger, backup, 0, &image));
    repository.prune().unwrap();
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn a_backup_is_not_published_if_a_reused_pack_vanishes_meanwhile() {
    let (folder, repository) = new_repository();
    let image = Image::full(64 * BLOCK, 1);
    let first = back_up(&repository, request(1, &[&image]));
    let pack = largest_pack(&folder);
    let racing = Image { before_read: Some(Arc::new(move |_| fs::remove_file(&pack))), ..image.clone() };
    assert_eq!(repository.backup(request(2, &[&racing]), |_, _| {}).unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(repository.list().unwrap(), [first]);
    assert_restores(&repository, &back_up(&repository, request(2, &[&image])), 0, &image);
}

/// Adds a changed copy of each index file, as an intruder with the password can.
fn forge_index(folder: &Path, change: impl Fn(&mut serde_json::Value)) {
    use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, aead::Aead};
    use sha2::Digest;
    let cat = |what: &[&str]| run(restic(folder).args(["-q", "--no-lock", "cat"]).args(what));
    let key: rustic_core::repofile::MasterKey = serde_json::from_str(&cat(&["masterkey"])).unwrap();
    let cipher = Aes256CtrPoly1305Aes::new([key.encrypt, key.mac.k, key.mac.r].concat()[..].into());
    for path in files_in(&folder.join("index")) {
        let mut index =
            serde_json::from_str(&cat(&["index", path.file_name().unwrap().to_str().unwrap()])).unwrap();
        change(&mut index);
        let nonce = vec![1; 16];
        let sealed = cipher.encrypt(nonce[..].into(), index.to_string().as_bytes()).unwrap();
        let file = [nonce, sealed].concat();
        let id = rustic_core::Id::new(sha2::Sha256::digest(&file).into());
        fs::write(path.with_file_name(id.to_hex().as_str()), file).unwrap();
    }
}

/// A pruning marks a pack that is still uploading, and the backup indexes it afterwards.
#[test]
fn a_mark_that_is_older_than_its_packs_entry_costs_no_data() {
    let (folder, repository) = new_repository();
    let image = Image::full(PART, 1);
    let backup = back_up(&repository, request(1, &[&image]));
    forge_index(folder.path(), |index| {
        let mark = |pack: &serde_json::Value| serde_json::json!({ "id": pack["id"], "blobs": [], "size": 1, "time": "2020-01-01T00:00:00Z" });
        let marks = Vec::from_iter(index["packs"].as_array().unwrap().iter().map(mark));
        *index = serde_json::json!({ "packs": [], "packs_to_delete": marks });
    });

    (0..2).for_each(|_| repository.prune().unwrap());
    assert_restores(&repository, &backup, 0, &image);
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn a_forged_index_is_blamed_and_costs_no_data() {
    let (folder, repository) = new_repository();
    let image = Image::full(64 * BLOCK, 1);
    let backup = back_up(&repository, request(1, &[&image]));
    for field in ["length", "offset"] {
        forge_index(folder.path(), |index| {
            index["packs"]
                .as_array_mut()
                .unwrap()
                .iter_mut()
                .for_each(|pack| pack["blobs"][0][field] = 40.into());
        });
        let found = repository.check(Reading::Nothing, |_, _| {}).unwrap();
        assert!(found.backups.is_empty() && found.files.last().unwrap().starts_with("index/"), "{found:?}");
        repository.prune_now().unwrap();
        assert_restores(&repository, &backup, 0, &image);
    }
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn stray_files_stop_nothing_and_a_wrong_key_is_damage() {
    let (folder, _) = new_repository();
    let image = Image::full(BLOCK, 1);
    let key = files_in(&folder.path().join("keys")).remove(0);
    let stray = |kind: &str| folder.path().join(kind).join("0".repeat(64));
    let unfinished = stray("index").with_extension("tmp-1");
    [&stray("keys"), &unfinished].iter().for_each(|path| fs::write(path, "junk").unwrap());
    let repository = Repository::open(&in_folder(folder.path())).unwrap();
    repository.prune_now().unwrap();
    assert!(!unfinished.exists());

    fs::create_dir(stray("snapshots")).unwrap();
    let first = back_up(&repository, request(1, &[&image]));
    assert_restores(&repository, &back_up(&repository, incremental(&first, &image, &[])), 0, &image);
    assert_eq!(repository.prune().unwrap_err().kind, ErrorKind::Damaged);

    fs::remove_file(stray("keys")).unwrap();
    fs::write(&key, fs::read_to_string(&key).unwrap().replace(r#""data":""#, r#""data":"AAAA"#)).unwrap();
    assert_eq!(Repository::open(&in_folder(folder.path())).unwrap_err().kind, ErrorKind::Damaged);
}

#[test]
fn a_forged_sequence_number_leaves_room_for_later_backups() {
    let (_folder, repository) = new_repository();
    let image = Image::full(BLOCK, 1);
    for (created, sequence) in [(1, u64::MAX), (3, 1 << 38), (2, (1 << 38) + 1)] {
        back_up(&repository, NewBackup { sequence, ..request(created, &[&image]) });
    }
    assert!(repository.list().unwrap().iter().map(|backup| backup.sequence).eq([1, 1 << 38, (1 << 38) + 1]));
}

#[test]
fn pruning_keeps_an_old_description_whose_packs_are_damaged() {
    let (folder, repository) = new_repository();
    let site = |version| holdfast_backup_core::site::StoredSite {
        cluster: "office".into(),
        version,
        created: version * 100,
        adoption: 0,
        predecessors: [].into(),
        text: format!("version {version}"),
    };

    repository.store_site(&site(1)).unwrap();
    files_in(&folder.path().join("data")).iter().for_each(|pack| flip_a_byte(pack));
    repository.store_site(&site(2)).unwrap();
    assert!(
        !repository
            .check(Reading::Slice { number: 0, count: 1, from: 0, bytes_max: None }, |_, _| {})
            .unwrap()
            .files
            .is_empty()
    );

    repository.prune_now().unwrap();
    let found = repository.inventory(150, &[].into()).unwrap().sites;
    assert_eq!(Vec::from_iter(found.iter().map(|it| (it.created, &*it.text))), [(100, "version 1")]);
    run(restic(folder.path()).args(["check", "--read-data"]));
}
