//! Tests of the guard's decisions that real processes cannot produce on demand.

use holdfast_guard_core::*;
use holdfast_types::{Duration, Time, UnixSeconds};

fn at(milliseconds: u64) -> Time {
    Time(0) + Duration::from_millis(milliseconds)
}

/// Returns a table with cron as process 1.
fn table() -> ProcessTable {
    let mut table = ProcessTable::default();
    let process = Process { pid: 1, name: "cron".into(), program: "/usr/sbin/cron".into(), started_ms: 0 };
    table.align(at(0), vec![RunningProcess { process, parent: 0, threads: vec![1], local_threads: vec![1] }]);
    table
}

fn start(table: &mut ProcessTable, now: Time, pid: u32, parent: u32, name: &str) -> Author {
    table.apply(now, ProcessEvent::Forked { pid, parent });
    table.apply(now, ProcessEvent::Executed { pid, name: name.into() });
    table.apply(now, ProcessEvent::Mapped { pid, path: format!("/bin/{name}") });
    table.apply(now, ProcessEvent::Mapped { pid, path: "/lib/libc.so".into() });
    table.author(pid)
}

#[test]
fn a_lineage_outlives_its_parents_and_stays_bounded() {
    let mut table = table();
    for pid in 2..10_000 {
        start(&mut table, at(1), pid, pid - 1, "again");
        table.apply(at(1), ProcessEvent::Exited { pid: pid - 1, tid: pid - 1 });
    }
    table.settle(at(60_000));
    assert_eq!(table.author(9998), Author::UNKNOWN);
    let processes = table.author(9999).processes;
    assert_eq!((&*processes[0].program, &*processes[processes.len() - 1].name), ("/bin/again", "cron"));
    assert!(processes.len() < 30);
}

#[test]
fn a_reused_id_or_lost_records_make_an_author_only_probable() {
    let mut table = table();
    start(&mut table, at(1), 2, 1, "sed");
    table.apply(at(2), ProcessEvent::Exited { pid: 2, tid: 2 });
    assert_eq!(start(&mut table, at(3), 2, 1, "ls").to_string(), "ls < cron (probably)");
    table.settle(at(4));
    assert_eq!(table.author(2).certainty, Certainty::Seen);
    table.apply(at(5), ProcessEvent::Lost);
    assert_eq!(table.author(2).certainty, Certainty::Probable);
}

#[test]
fn a_process_ends_with_its_last_thread() {
    for is_realigned in [false, true] {
        let mut table = table();
        let process = start(&mut table, at(1), 2, 1, "python").processes.remove(0);
        table.apply(at(2), ProcessEvent::ThreadStarted { pid: 2, tid: 3 });
        table.apply(at(3), ProcessEvent::Exited { pid: 2, tid: 2 });
        if is_realigned {
            table.align(
                at(4),
                vec![RunningProcess { process, parent: 1, threads: vec![3], local_threads: vec![] }],
            );
        }
        table.settle(at(60_000));
        assert_eq!(table.author(2).to_string(), "python < cron");

        table.apply(at(60_001), ProcessEvent::Exited { pid: 2, tid: 3 });
        assert!(!table.is_running(2));
    }
}

/// Applies the records that the kernel writes for a set-id program, up to the mapping of that program.
fn begin_set_id(table: &mut ProcessTable, pid: u32, parent: u32) {
    table.apply(at(1), ProcessEvent::Forked { pid, parent });
    table.apply(at(1), ProcessEvent::JoinedNetwork { tid: pid, is_local: true });
    table.apply(at(1), ProcessEvent::Executed { pid, name: "sudo".into() });
    table.apply(at(1), ProcessEvent::Exited { pid, tid: pid });
}

#[test]
fn a_set_id_program_lives_until_its_second_exit() {
    let mut table = table();
    begin_set_id(&mut table, 2, 1);
    table.settle(at(2));
    table.apply(at(3), ProcessEvent::Mapped { pid: 2, path: "/bin/sudo".into() });
    table.settle(at(3_600_000));
    assert!(table.is_running(2) && table.is_local(2));
    let child = start(&mut table, at(3_600_001), 3, 2, "tee");
    assert_eq!((&*child.to_string(), child.running), ("tee < sudo < cron", 3));

    // Neither a library nor a child can undo the real exit. The child is a daemon from then on.
    table.apply(at(3_600_002), ProcessEvent::Exited { pid: 2, tid: 2 });
    table.apply(at(3_600_003), ProcessEvent::Mapped { pid: 2, path: "/lib/libc.so".into() });
    start(&mut table, at(3_600_003), 4, 2, "late");
    table.settle(at(3_605_000));
    assert!(!table.is_running(2) && !table.is_local(2));
    assert_eq!(table.author(3).running, 1);
}

#[test]
fn a_process_that_reuses_an_id_inherits_no_lineage() {
    let mut table = table();
    start(&mut table, at(0), 2, 1, "approved");

    // The exec fails, so its exit is real.
    begin_set_id(&mut table, 3, 2);
    table.settle(at(2));
    assert!(!table.is_running(3));
    table.apply(at(3), ProcessEvent::Forked { pid: 3, parent: 1 });
    table.apply(at(3), ProcessEvent::Mapped { pid: 3, path: "/bin/sudo".into() });
    assert_eq!(table.author(3).to_string(), "cron");

    // The kernel drops the records in which the ID 5 passes to another shell. The shell 4 is still the same.
    let running = [(1, 0, 0), (4, 1, 0), (5, 1, 50)].map(|(pid, parent, started_ms)| {
        let known = if pid == 1 { table.author(1) } else { start(&mut table, at(4), pid, 2, "sh") };
        let process = Process { started_ms, ..known.processes[0].clone() };
        RunningProcess { process, parent, threads: vec![pid], local_threads: Vec::new() }
    });
    table.align(at(60), running.into());
    assert_eq!([4, 5].map(|pid| table.author(pid).to_string()), ["sh < approved < cron", "sh < cron"]);
}

#[test]
fn a_link_change_goes_to_the_new_sample_or_to_the_common_ancestor() {
    let mut table = table();
    let mut links = LinkAuthors::default();
    start(&mut table, at(0), 2, 1, "job");
    let [first, second, third] = [3, 4, 5].map(|pid| start(&mut table, at(0), pid, 2, &format!("ip{pid}")));
    links.sampled(at(10), 3, first.clone());
    assert_eq!(links.credit(at(11)), first);
    links.settle(at(11));
    // The last sample of the first process arrives after its notification.
    links.sampled(at(12), 3, first);
    links.sampled(at(20), 4, second.clone());
    assert_eq!(links.credit(at(21)), second);
    links.settle(at(21));
    links.sampled(at(5000), 4, second);
    links.sampled(at(5001), 5, third);
    assert_eq!(links.credit(at(5002)).to_string(), "job < cron (probably)");
    links.settle(at(5002));
    assert_eq!(links.credit(at(60_000)), Author::UNKNOWN);
}

#[test]
fn a_file_that_is_being_written_is_read_again_and_never_counts_as_whole() {
    let mut table = table();
    let mut pending = PendingWrites::default();
    let writer = start(&mut table, at(0), 2, 1, "cp");
    pending.touch(at(0), "/f");
    // The write begins while the guard reads.
    pending.note(at(101), "/f", Write::Modified, 2, &writer);
    assert_eq!(pending.take(at(100), "/f"), None);
    assert!(pending.take(at(2000), "/f").is_some_and(|writers| writers.is_partial));
    assert_eq!(pending.next_due(), None);
    pending.note(at(3000), "/f", Write::Closed, 2, &writer);
    assert_eq!(pending.take(at(3100), "/f"), Some(Writers { authors: vec![writer], ..Writers::default() }));
}

#[test]
fn commands_that_share_their_shells_descriptor_do_not_collide() {
    let mut table = table();
    let mut pending = PendingWrites::default();
    let shell = start(&mut table, at(0), 2, 1, "sh");
    let [a, b] = [3, 4].map(|pid| start(&mut table, at(0), pid, 2, "cat"));
    for (write, pid, author) in [
        (Write::Modified, 2, &shell),
        (Write::Modified, 3, &a),
        (Write::Modified, 4, &b),
        (Write::Closed, 2, &shell),
    ] {
        pending.note(at(1), "/f", write, pid, author);
    }
    assert!(pending.take(at(200), "/f").is_some_and(|writers| !writers.collided && !writers.is_partial));
}

fn job(name: &str) -> Fact {
    Fact::new(
        FindingCode::AutostartUnexplained,
        Fingerprint::of(&[name.as_bytes()]),
        Level::Warning,
        name.into(),
    )
}

/// Records the next version as the shell does, a minute after the last one.
fn record(file: &mut ExaminedFile, facts: &[Fact], writers: Writers) {
    let number = file.history.versions().last().map_or(0, |last| last.number);
    let state = FileState {
        sha256: number.to_string(),
        md5: Some(number.to_string()),
        size: 1,
        ..FileState::default()
    };
    let at = UnixSeconds(60 * u64::from(number));
    let source = if number == 0 { Source::Baseline } else { Source::Changed };
    file.history.record(Change { at, source, file: Some(&state), facts, writers });
    file.file = Some(state);
    file.facts = facts.to_vec();
    let keep = with_judge(|judge| judge.good_version(file).map(|version| version.number));
    file.history.trim(keep);
}

fn with_judge<T>(ask: impl FnOnce(Judge<'_>) -> T) -> T {
    ask(Judge {
        now: UnixSeconds(0),
        accepted: &Accepted::new(),
        links: &LinkLog::default(),
        conditions: &[],
    })
}

#[test]
fn a_flood_of_versions_erases_neither_the_good_one_nor_the_intruders_name() {
    let mut file = ExaminedFile::default();
    let intruder = start(&mut table(), at(0), 2, 1, "intruder");
    (0..3).for_each(|_| record(&mut file, &[], Writers::default()));
    record(&mut file, &[], Writers { is_partial: true, ..Writers::default() });
    record(&mut file, &[job("foreign")], Writers { authors: vec![intruder.clone()], ..Writers::default() });
    (0..500).for_each(|_| record(&mut file, &[job("foreign")], Writers::default()));
    assert!(file.history.versions().len() < 60);
    assert_eq!(with_judge(|judge| judge.good_version(&file).map(|version| version.number)), Some(3));
    assert_eq!(with_judge(|judge| judge.findings(&[&file]))[0].authors, [intruder]);
}

#[test]
fn a_repair_starts_from_the_last_whole_version_and_only_after_a_recorded_write() {
    let mut file = ExaminedFile::default();
    [&[][..], &[job("open")], &[job("open")]]
        .iter()
        .for_each(|facts| record(&mut file, facts, Writers::default()));
    let start =
        |changed, present| file.repair_version(UnixSeconds(changed), present).map(|version| version.number);
    assert_eq!([start(119, b""), start(500, b"\0")], [Ok(3); 2]);
    // The clock of a rescue system may be behind.
    assert_eq!([start(121, b""), start(0, b""), start(500, &[0; 4096])], [Err(Doubt::EmptiedUnseen); 3]);
}

#[test]
fn a_repair_tells_an_edit_of_a_damaged_file_from_its_damage() {
    for (later, is_edit, is_deletion) in [
        (["a\n", "a\n\0\0c\n"], false, false),
        (["a\nb\nc\n\0", "a\n\0\0c\n\0"], false, false),
        (["a\nnew\n", "\0\0"], true, false),
        (["a\nb\nc\n\0", "a\nc\n\0"], true, true),
    ] {
        let whole = b"a\nb\nc\n";
        let contents = later.map(Vec::from);
        assert_eq!(
            (has_later_edit(whole, &contents), has_later_deletion(whole, &contents)),
            (is_edit, is_deletion),
            "{later:?}"
        );
    }
}

#[test]
fn a_process_that_has_just_replaced_its_program_is_only_a_probable_author() {
    let mut table = table();
    start(&mut table, at(1), 2, 1, "bash");
    table.apply(at(2), ProcessEvent::Executed { pid: 2, name: "sleep".into() });
    assert_eq!(table.author(2).to_string(), "sleep < bash < cron (probably)");
}

#[test]
fn other_activity_does_not_hide_a_job_that_raises_a_link() {
    let mut table = table();
    let mut links = LinkAuthors::default();
    links.sampled(at(1), 2, start(&mut table, at(0), 2, 9, "networkd"));
    links.sampled(at(2), 3, start(&mut table, at(0), 3, 1, "ip"));
    assert_eq!(links.credit(at(3)).to_string(), "ip < cron (probably)");
}

#[test]
fn a_link_finding_ends_by_itself_and_its_acceptance_covers_one_interface() {
    let mut links = LinkLog::default();
    let job = start(&mut table(), at(0), 2, 1, "ip");
    ["a", "b"].into_iter().for_each(|link| links.record(UnixSeconds(1), link.into(), true, job.clone()));
    let findings = |accepted: &Accepted, now| {
        Judge { now: UnixSeconds(now), accepted, links: &links, conditions: &[] }.findings(&[])
    };
    let first = findings(&Accepted::new(), 2).remove(0);
    let accepted = [(first.fact.fingerprint.clone(), first.acceptance(UnixSeconds(2), "ours".into()))].into();
    assert_eq!([2, 90_000].map(|now| findings(&accepted, now).len()), [1, 0]);
}

#[test]
fn similar_lines_are_one_finding_and_its_acceptance_covers_each_of_them() {
    let line = |name| Fact { text: "a shell runs this".into(), line: Some(1), ..job(name) };
    let mut file = ExaminedFile::default();
    record(&mut file, &[line("a"), line("b")], Writers::default());
    let [both] = &with_judge(|judge| judge.findings(&[&file]))[..] else { panic!("not one finding") };
    let accepted = [(both.fact.fingerprint.clone(), both.acceptance(UnixSeconds(2), "ours".into()))].into();
    record(&mut file, &[line("b"), line("c")], Writers::default());
    let open = with_judge(|judge| Judge { accepted: &accepted, ..judge }.findings(&[&file]));
    assert_eq!(Vec::from_iter(open.iter().map(|finding| &finding.fact)), [&line("c")]);
}

#[test]
fn the_package_manager_explains_only_the_effects_that_it_has_added() {
    let mut file = ExaminedFile::default();
    record(&mut file, &[job("foreign")], Writers::default());
    let state = FileState::default();
    let facts = [job("foreign"), job("generated")];
    let at = UnixSeconds(9);
    let source = Source::Installed;
    let writers = Writers::default();
    file.history.record(Change { at, source, file: Some(&state), facts: &facts, writers });
    (0..100).for_each(|_| record(&mut file, &facts, Writers::default()));
    let open = with_judge(|judge| judge.findings(&[&file]));
    assert_eq!(Vec::from_iter(open.iter().map(|finding| &finding.fact)), [&job("foreign")]);
}

#[test]
fn only_a_burst_from_the_same_address_makes_a_login_suspicious() {
    let attempt = |at, address: &str, user: Option<&str>| LoginAttempt {
        at: UnixSeconds(at),
        address: address.into(),
        user: user.map(String::from),
    };
    let mut attempts =
        Vec::from_iter((0..20).flat_map(|at| ["a", "late"].map(|address| attempt(at, address, None))));
    attempts.extend((20..23).map(|at| attempt(at, "clumsy", None)));
    attempts.extend(["clumsy", "a", "a"].map(|address| attempt(30, address, Some("root"))));
    attempts.push(attempt(30 + BURST_SECONDS, "late", Some("root")));
    assert_eq!(logins_after_failures(&attempts), [(&attempt(30, "a", Some("root")), 20)]);
}

/// An operator has approved the changes of one command, process 2, for 60 s from second 10. The approval must cover only
/// what that command does itself, and only on its own host. `start` takes a time, a process ID, the parent's ID and a
/// name. Process 1 is cron.
#[test]
fn an_approved_command_covers_neither_a_server_that_it_started_nor_a_crowd_with_a_stranger() {
    let mut table = table();
    let mut pending = PendingWrites::default();
    start(&mut table, at(5), 2, 1, "holdfast-guard");
    let command = Some(holdfast_alarm::ApprovedCommand { pid: 2, started_ms: 5 });
    let reason = "planned".into();
    let approver = String::new();
    let from = UnixSeconds(10);
    let approval =
        &holdfast_alarm::Approval { reason, approver, login: None, command, from, seconds: 60, ended: None };
    let covers =
        |is_own, second, author: &Author| Window { approval, is_own }.covers(UnixSeconds(second), author);

    // A child of the command is covered, but not on another host, before the approval begins, or after it ends.
    let child = start(&mut table, at(6), 3, 2, "sed");
    let own_host = true;
    let other_host = false;
    assert!(covers(own_host, 10, &child));
    assert!(!covers(other_host, 10, &child), "the approval is from another host");
    assert!(!covers(own_host, 9, &child), "the approval has not begun");
    assert!(!covers(own_host, 71, &child), "the approval has ended");

    // The command starts cron, which runs a job.
    start(&mut table, at(6), 4, 2, "../sbin/cron");
    let job = start(&mut table, at(7), 5, 4, "job");
    assert!(!covers(own_host, 10, &job));
    let expects =
        |second, author: &Author| Window { approval, is_own: true }.expects(UnixSeconds(second), author);
    assert!(!expects(10, &job));

    // The command leaves a daemon behind.
    start(&mut table, at(7), 6, 3, "daemon");
    table.apply(at(7), ProcessEvent::Exited { pid: 3, tid: 3 });
    table.settle(at(5000));
    assert!(!covers(own_host, 10, &table.author(6)));
    assert!(
        expects(10, &table.author(6)) && !expects(71, &table.author(6)),
        "it is no stranger for that time"
    );

    // One of ten writers is not a descendant of the command.
    for pid in 10..20 {
        let parent = if pid == 14 { 1 } else { 2 };
        let writer = start(&mut table, at(8), pid, parent, "sed");
        pending.note(at(8), "/f", Write::Replaced, pid, &writer);
    }
    let writers = pending.take(at(200), "/f").expect("the file is due to be recorded");
    assert!(!writers.authors.iter().all(|author| covers(own_host, 10, author)));

    // A renewed approval is a different one.
    assert_ne!(
        approval_key(approval),
        approval_key(&holdfast_alarm::Approval { from: UnixSeconds(99), ..approval.clone() })
    );
}

/// Returns an author that no approval has expected. `programs` is its lineage below systemd, the nearest first.
fn unapproved(programs: &[&str], login: Option<(&str, Option<&str>)>) -> Author {
    let process = |(program, pid): (&&str, u32)| Process {
        pid,
        name: program.rsplit('/').next().unwrap_or_default().into(),
        program: (*program).into(),
        started_ms: 0,
    };
    let mut processes =
        Vec::from_iter(["/sbin/init"].iter().chain(programs.iter().rev()).zip(1..).map(process));
    processes.reverse();
    let login = login.map(|(address, key)| holdfast_alarm::Login {
        account: "root".into(),
        address: Some(address.into()),
        key: key.map(String::from),
    });
    Author {
        certainty: Certainty::Seen,
        running: processes.len(),
        processes,
        login,
        is_approved: Some(false),
    }
}

fn by_ssh(address: &str, key: Option<&str>) -> Author {
    unapproved(&["/bin/tee", "/usr/sbin/sshd"], Some((address, key)))
}

/// Returns a child of a service. systemd has executed itself again, and has started the service through its helper.
fn service(program: &str) -> Author {
    let mut author = unapproved(&["/bin/cp", program, "/lib/systemd-executor", "/lib/systemd"], None);
    author.processes.iter_mut().zip([3, 2, 2, 1, 1]).for_each(|(process, pid)| process.pid = pid);
    author
}

fn job_of_root(name: &str) -> Fact {
    Fact { is_run_by_root: true, ..job(name) }
}

/// Returns a file to which these authors have added a fact.
fn changed(path: &str, fact: Fact, authors: &[Author]) -> ExaminedFile {
    let mut file = ExaminedFile { path: path.into(), ..ExaminedFile::default() };
    record(&mut file, &[], Writers::default());
    record(&mut file, &[fact], Writers { authors: authors.into(), ..Writers::default() });
    file
}

#[test]
fn the_author_decides_whether_new_code_of_root_is_critical() {
    use Level::{Critical, Warning};
    let admin = by_ssh("desk", Some("key"));
    let stranger = unapproved(&["/bin/sed", "/usr/sbin/sshd"], Some(("desk", Some("other key"))));
    let agent = service("/opt/agent");
    let cron_job = unapproved(&["/bin/sh", "/usr/sbin/cron"], None);
    let other_service = service("/bin/sh");
    let init = unapproved(&[], None);

    // The host has accepted one change of each of these authors.
    let earlier = [admin.clone(), by_ssh("desk", None), agent.clone(), cron_job.clone(), init.clone()];
    let accepted = Accepted::from_iter(
        earlier.map(|author| accept(&changed("/earlier", job_of_root(&author.to_string()), &[author]))),
    );

    for (case, path, authors, level) in [
        ("a known login", "/etc/a", vec![admin.clone()], Warning),
        ("a known service", "/etc/a", vec![agent], Warning),
        ("approved work", "/etc/a", vec![Author { is_approved: Some(true), ..stranger.clone() }], Warning),
        ("a record of 0.1", "/etc/a", vec![Author { is_approved: None, ..stranger.clone() }], Warning),
        ("no author", "/etc/a", vec![], Warning),
        ("a lost lineage", "/etc/a", vec![Author { is_approved: Some(false), ..Author::UNKNOWN }], Critical),
        ("a generator", "/run/a", vec![other_service.clone()], Warning),
        ("another key", "/etc/a", vec![stranger.clone()], Critical),
        ("another key, in /run", "/run/a", vec![stranger.clone()], Critical),
        ("another address", "/etc/a", vec![by_ssh("far", Some("key"))], Critical),
        ("a password", "/etc/a", vec![by_ssh("desk", None)], Critical),
        ("a login that the log lacks", "/etc/a", vec![Author { login: None, ..admin.clone() }], Critical),
        ("a stranger beside a known login", "/etc/a", vec![admin, stranger], Critical),
        ("another service, as from systemd-run", "/etc/a", vec![other_service], Critical),
        ("a scheduled job", "/etc/a", vec![cron_job], Critical),
        ("systemctl link", "/etc/a", vec![init], Critical),
    ] {
        let file = changed(path, job_of_root("new"), &authors);
        let findings = with_judge(|judge| Judge { accepted: &accepted, ..judge }.findings(&[&file]));
        assert_eq!(findings[0].fact.level, level, "{case}");
    }
}

#[test]
fn a_strangers_script_or_process_is_critical_only_if_root_runs_it() {
    let stranger = by_ssh("far", None);
    for (uid, level) in [(0, Level::Critical), (1000, Level::Warning)] {
        let running = |fact, path: &str| Fact { programs: vec![path.into()], ..fact };
        let job_file =
            changed("/job", running(Fact { is_run_by_root: uid == 0, ..job("job") }, "/outer"), &[]);
        let outer = changed("/outer", running(job("outer"), "/inner"), &[]);
        let inner = changed("/inner", running(job("inner"), "/outer"), core::slice::from_ref(&stranger));

        let process = |path: &str, author: Author| {
            let process = ObservedProcess {
                origin: Origin::Unpackaged,
                program: path.into(),
                uid,
                age_seconds: 100,
                listeners: [].into(),
                quarantine: None,
            };
            Condition {
                authors: vec![author],
                ..Condition::of(path, process.fact().expect("it is old enough"))
            }
        };
        let conditions =
            [process("/left", stranger.clone()), process("/agent", unapproved(&["/agent"], None))];

        let findings = with_judge(|judge| {
            Judge { conditions: &conditions, ..judge }.findings(&[&job_file, &outer, &inner])
        });
        let level_of = |path| findings.iter().find(|it| it.path == path).map(|it| it.fact.level);
        let expected = [level, level, Level::Warning, Level::Warning].map(Some);
        assert_eq!(["/inner", "/left", "/outer", "/agent"].map(level_of), expected, "user {uid}");
    }
}

/// Returns the acceptance by hand of the only finding about a file.
fn accept(file: &ExaminedFile) -> (Fingerprint, Acceptance) {
    let finding = with_judge(|judge| judge.findings(&[file])).remove(0);
    (finding.fact.fingerprint.clone(), finding.acceptance(UnixSeconds(0), "ours".into()))
}

#[test]
fn a_run_of_dpkg_is_one_critical_finding_if_a_stranger_has_started_it() {
    let admin = by_ssh("desk", Some("key"));
    let stranger = by_ssh("far", Some("key"));
    let script = |name: &str, mut author: Author| {
        author.processes[1].name = name.into();
        author
    };
    let by_hand = unapproved(&["/usr/bin/dpkg", "/usr/bin/bash", "/usr/sbin/sshd"], Some(("far", None)));
    let known =
        Accepted::from([accept(&changed("/earlier", job_of_root("ours"), core::slice::from_ref(&admin)))]);

    for (case, author, is_reported) in [
        ("a known login", admin, false),
        ("approved work", Author { is_approved: Some(true), ..stranger.clone() }, false),
        ("the daily upgrade", script("apt.systemd.dai", service("/usr/bin/dash")), false),
        (
            "the upgrade at shutdown",
            script("unattended-upgr", service("/usr/bin/python3.11 (deleted)")),
            false,
        ),
        ("holdfast cluster update", script("update", service("/usr/bin/bash")), false),
        ("another login", stranger, true),
        ("another service", service("/usr/bin/bash"), true),
        ("another program with an updater's name", service("/tmp/update"), true),
        ("a login's script with an updater's name", script("update", by_hand), true),
    ] {
        let mut log = InstallLog::default();
        let mut accepted = known.clone();
        // An acceptance covers the runs so far, and no later one.
        for round in [0, 10] {
            for second in round..round + 3 {
                assert_eq!(log.record(UnixSeconds(second), author.clone(), &accepted), is_reported, "{case}");
            }
            let conditions = Vec::from_iter(log.conditions("/status"));
            let findings = with_judge(|judge| {
                Judge { accepted: &accepted, conditions: &conditions, ..judge }.findings(&[])
            });
            let levels = Vec::from_iter(findings.iter().map(|finding| finding.fact.level));
            assert_eq!(levels, Vec::from_iter(is_reported.then_some(Level::Critical)), "{case}");
            let (_, anonymous) = accept(&changed("/other", job("other"), &[]));
            accepted
                .extend(findings.into_iter().map(|finding| (finding.fact.fingerprint, anonymous.clone())));
        }
    }
}

#[test]
fn only_accepted_code_of_root_makes_its_author_known() {
    let listener = Fact { code: FindingCode::ListenerUnexplained, ..job_of_root("listener") };
    let key = Fact { code: FindingCode::AccessUnexplained, ..job("key") };
    for author in [service("/opt/webapp"), by_ssh("desk", Some("key"))] {
        let authors = [author];
        for (path, fact, level) in [
            ("/etc/a", job_of_root("a job of root"), Level::Warning),
            ("/etc/a", job("a user's job"), Level::Critical),
            ("/etc/a", key.clone(), Level::Critical),
            ("/etc/a", Fact { level: Level::Note, ..job_of_root("a note") }, Level::Critical),
            ("/opt/a", listener.clone(), Level::Critical),
            ("/run/a", job_of_root("a generated unit"), Level::Critical),
        ] {
            let accepted = Accepted::from([accept(&changed(path, fact.clone(), &authors))]);
            let file = changed("/etc/b", job_of_root("new"), &authors);
            let finding =
                with_judge(|judge| Judge { accepted: &accepted, ..judge }.findings(&[&file])).remove(0);
            assert_eq!(finding.fact.level, level, "{} by {}", fact.text, authors[0]);

            let is_unknown_service = level == Level::Critical && authors[0].login.is_none();
            assert_eq!(finding.advice.contains("No approval covers the service webapp"), is_unknown_service);
        }
    }
}
