//! Damage is found, and the next backup stores the data again.

use super::*;

fn largest_pack(folder: &TempDir) -> PathBuf {
    files_in(&folder.path().join("data")).into_iter().max_by_key(|path| size_of(path)).unwrap()
}

#[test]
fn the_slices_find_a_changed_pack_and_the_next_backup_heals_it_without_deleting_a_file() {
    let ((folder, repository), image) = (new_repository(), Image::full(64 * BLOCK, 1));
    let first = back_up(&repository, request(1, &[&image]));
    flip_a_byte(&largest_pack(&folder));
    let affected = |reading| repository.check(reading, |_, _| {}).unwrap().backups;
    assert!(affected(Reading::Nothing).is_empty());
    assert!((7..10).any(|number| affected(Reading::Slice { number, count: 3 }) == [&*first.id]));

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
    let ((folder, repository), image) = (new_repository(), Image::full(64 * BLOCK, 1));
    let (first, pack) = (back_up(&repository, request(1, &[&image])), largest_pack(&folder));
    let racing = Image { before_read: Some(Arc::new(move |_| fs::remove_file(&pack))), ..image.clone() };
    assert_eq!(repository.backup(request(2, &[&racing]), |_, _| {}).unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(repository.list().unwrap(), [first]);
    assert_restores(&repository, &back_up(&repository, request(2, &[&image])), 0, &image);
}
