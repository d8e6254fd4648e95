//! Tests of the public API with whole bundles: generated incidents and malicious input.

use std::io::Write;
use std::path::Path;

use crate::common::{read, story_report};
use crate::synth::{STORIES, write};
use holdfast_diagnose::{AnalyseError, Options, analyse};

#[test]
fn the_incident_is_traced_from_malware_to_the_reset_of_every_host() {
    let report = story_report("incident", 1);
    assert_eq!(report.causes[0].id, "malware-xorddos");
    let rule = |id: &String| report.facts.iter().find(|f| f.id == *id).map(|f| f.rule.as_str()).unwrap_or("");
    let steps: Vec<(&str, &str)> =
        report.causes[0].chain.iter().map(|e| (rule(&e.from), rule(&e.to))).collect();
    assert!(steps.iter().any(|(f, t)| f.starts_with("malware.") && *t == "net.internal-raised"), "{steps:?}");
    assert!(steps.iter().any(|(_, t)| *t == "hosts.reset-together"), "{steps:?}");
    assert!(report.facts.iter().all(|f| !f.evidence.is_empty()), "no claim without a line");
}

#[test]
fn the_twin_without_malware_names_no_malware_and_says_what_would_decide() {
    let report = story_report("incident-clean", 1);
    assert_eq!(report.causes[0].id, "interface-raised");
    assert!(report.causes.iter().all(|c| !c.id.starts_with("malware")));
    // The bundle has the crontabs.
    assert_eq!(&*report.missing_evidence[0].file, "the shell history of root");
}

#[test]
fn a_healthy_cluster_and_a_silent_reset_get_no_cause() {
    assert!(story_report("healthy", 3).causes.is_empty());
    let silent = story_report("insufficient", 3);
    assert!(silent.causes.is_empty());
    assert!(silent.missing_evidence.iter().any(|m| m.how.contains("ipmitool")));
}

#[test]
fn every_story_gets_its_cause_on_one_seed() {
    for story in &STORIES {
        let dir = tempfile::tempdir().expect("a folder");
        let truth = write(story.name, 77, dir.path());
        let report = read(dir.path());
        assert_eq!(report.causes.first().map(|cause| &cause.id), truth.cause.as_ref(), "{}", story.name);
        for (rule, host) in &truth.facts {
            assert!(
                report.facts.iter().any(|it| it.rule == *rule && it.host == *host),
                "{}: {rule} on {host}",
                story.name
            );
        }
    }
}

#[test]
fn the_same_bundle_gives_the_same_bytes() {
    let dir = tempfile::tempdir().expect("a folder");
    write("switch-dies", 5, dir.path());
    let once = serde_json::to_string(&read(dir.path())).expect("json");
    assert_eq!(once, serde_json::to_string(&read(dir.path())).expect("json"));
}

#[test]
fn unusable_inputs_are_rejected_with_a_reason() {
    let dir = tempfile::tempdir().expect("a folder");
    let refusal = |path: &Path| match analyse(&[path.to_owned()], &Options::default(), &Default::default()) {
        Err(e @ (AnalyseError::NoEvidence { .. } | AnalyseError::Source(_))) => e.to_string(),
        other => panic!("{path:?} gave {:?}", other.map(|r| r.summary.headline)),
    };
    assert!(refusal(dir.path()).contains("no file"));
    assert!(refusal(&dir.path().join("absent")).contains("absent"));
    std::fs::write(dir.path().join("x.bin"), (0..9000u32).map(|i| (i * 37 % 251) as u8).collect::<Vec<u8>>())
        .expect("written");
    assert!(refusal(dir.path()).contains("not text"));
}

#[test]
fn poor_inputs_are_read_and_give_no_cause() {
    for (name, text) in [
        ("one", &b"one line"[..]),
        ("nul", &[0u8; 8192][..]),
        ("years", b"Feb 30 99:99:99 h a: x\n9999-99-99 10:00:00 x\n"),
        ("back", b"Mar  3 10:00:00 h a: x\nMar  3 09:00:00 h a: y\nMar  2 10:00:00 h a: z\n"),
        ("crlf", b"Mar  3 10:00:00 h a: x\r\nMar  3 10:00:01 h a: y\r\n"),
    ] {
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::write(dir.path().join(name), text).expect("written");
        let report = read(dir.path());
        assert!(report.causes.is_empty(), "{name}");
    }
}

#[test]
fn a_gbk_line_and_its_utf8_twin_read_alike() {
    // "Kernel panic - not syncing: " and then a Chinese word, once in each encoding.
    let head = b"Mar  3 10:02:00 h kernel: [128.000001] Kernel panic - not syncing: ";
    let texts: Vec<String> = [&[0xb4u8, 0xe6, 0xb4, 0xa2][..], "存储".as_bytes()]
        .iter()
        .map(|word| {
            let dir = tempfile::tempdir().expect("a folder");
            std::fs::write(dir.path().join("syslog"), [&head[..], word, b"\n"].concat()).expect("written");
            read(dir.path()).facts[0].evidence[0].text.clone()
        })
        .collect();
    assert_eq!(texts[0], texts[1]);
    assert!(texts[0].ends_with("存储"));
}

#[test]
fn two_machines_with_one_name_are_kept_apart() {
    let dir = tempfile::tempdir().expect("a folder");
    for (folder, text) in [("a", "x"), ("b", "y")] {
        let log = dir.path().join(folder).join("var/log");
        std::fs::create_dir_all(&log).expect("made");
        let lines: String = (0..30).map(|i| format!("Mar  3 10:00:{i:02} node1 app: {text}\n")).collect();
        std::fs::write(log.join("syslog"), lines).expect("written");
    }
    let names: Vec<String> = read(dir.path()).hosts.into_iter().map(|h| h.name).collect();
    assert_eq!(names, ["node1@a", "node1@b"]);
}

#[test]
fn half_an_archive_is_read_as_far_as_possible() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    for i in 0..60_000u32 {
        writeln!(
            packer,
            "Mar  3 10:{:02}:{:02} h app: {}",
            i / 60 % 60,
            i % 60,
            i.wrapping_mul(2_654_435_761)
        )
        .expect("packed");
    }
    let packed = packer.finish().expect("packed");
    std::fs::write(dir.path().join("syslog.1.gz"), &packed[..packed.len() / 2]).expect("written");
    let report = read(dir.path());
    assert!(report.summary.lines > 10_000);
    assert!(report.notices.iter().any(|n| n.kind == "Truncated"));
}

#[test]
fn a_file_that_the_system_does_not_read_is_named_and_the_rest_is_read() {
    // Use `/proc/self/mem` to provoke a read error. Opening it succeeds, but reading at offset 0 fails,
    // because that page is not mapped.
    let error = match analyse(&["/proc/self/mem".into()], &Options::default(), &Default::default()) {
        Err(e) => e.to_string(),
        Ok(report) => panic!("{}", report.summary.headline),
    };
    assert!(error.contains("mem: "), "{error}");
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::write(
        dir.path().join("syslog"),
        "Mar  3 10:00:00 h kernel: [8.1] Kernel panic - not syncing: x\n",
    )
    .expect("written");
    let bundles = [dir.path().to_owned(), "/proc/self/mem".into()];
    let report = analyse(&bundles, &Options::default(), &Default::default()).expect("the log is readable");
    assert!(report.facts.iter().any(|f| f.rule == "kernel.panic"));
    assert!(report.notices.iter().any(|n| n.path == "mem"), "{:?}", report.notices);
}

#[test]
fn links_that_lead_in_a_circle_or_out_are_named_and_the_rest_is_read() {
    let dir = tempfile::tempdir().expect("a folder");
    let log = dir.path().join("h/var/log");
    std::fs::create_dir_all(&log).expect("made");
    std::os::unix::fs::symlink("../..", log.join("again")).expect("linked");
    std::os::unix::fs::symlink("b", log.join("a")).expect("linked");
    std::os::unix::fs::symlink("a", log.join("b")).expect("linked");
    std::os::unix::fs::symlink("/etc/passwd", log.join("out.log")).expect("linked");
    std::fs::write(log.join("syslog"), "Mar  3 10:00:00 h kernel: [8.1] Kernel panic - not syncing: x\n")
        .expect("written");
    let report = read(dir.path());
    assert_eq!(report.summary.lines, 1);
    assert!(report.facts.iter().all(|f| f.evidence.iter().all(|e| !e.text.contains("root:"))));
}

#[test]
fn hosts_in_different_zones_are_put_in_one_order() {
    let dir = tempfile::tempdir().expect("a folder");
    for (host, lines) in [
        ("east", "2026-03-03T18:00:05+08:00 east kernel: ens1f0: NIC Link is Down\n"),
        ("utc", "2026-03-03T10:00:00Z utc kernel: ens1f0: NIC Link is Down\n"),
        ("west", "2026-03-03T05:00:03-05:00 west kernel: ens1f0: NIC Link is Down\n"),
    ] {
        let log = dir.path().join(host).join("var/log");
        std::fs::create_dir_all(&log).expect("made");
        std::fs::write(log.join("syslog"), lines).expect("written");
    }
    let report = read(dir.path());
    let order: Vec<&str> =
        report.timeline.iter().filter(|m| m.text.contains("went down")).map(|m| m.host.as_str()).collect();
    assert_eq!(order, ["utc", "west", "east"]);
}

#[test]
fn a_clock_that_goes_back_keeps_every_line_and_its_place() {
    let dir = tempfile::tempdir().expect("a folder");
    let lines = [
        "Mar  3 10:00:00 h kernel: [100.000000] nvme nvme0: controller is down; will reset: CSTS=0x1",
        "Mar  3 08:00:01 h kernel: [101.000000] nvme nvme1: controller is down; will reset: CSTS=0x1",
        "Mar  3 08:00:02 h kernel: [102.000000] nvme nvme2: controller is down; will reset: CSTS=0x1",
    ];
    std::fs::write(dir.path().join("kern.log"), lines.join("\n")).expect("written");
    let report = read(dir.path());
    let dead: Vec<u64> =
        report.facts.iter().filter(|f| f.rule == "disk.nvme-dead").map(|f| f.evidence[0].line).collect();
    assert_eq!(dead.len(), 3);
    assert!(report.facts.iter().any(|f| f.rule == "clock.step-kernel"), "the step itself is a fact");
}

#[test]
fn half_a_tar_is_read_as_far_as_possible() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut packer =
        tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    for host in ["a", "b"] {
        let text: String = (0..40_000u32)
            .map(|i| format!("Mar  3 10:00:00 {host} app: {}\n", i.wrapping_mul(2_654_435_761)))
            .collect();
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_cksum();
        packer.append_data(&mut header, format!("{host}/var/log/syslog"), text.as_bytes()).expect("packed");
    }
    let packed = packer.into_inner().and_then(|gz| gz.finish()).expect("packed");
    std::fs::write(dir.path().join("all.tar.gz"), &packed[..packed.len() * 3 / 4]).expect("written");
    let report = read(dir.path());
    assert!(report.summary.lines > 40_000, "{}", report.summary.lines);
    assert!(report.notices.iter().any(|n| n.kind == "Truncated"), "{:?}", report.notices);
}

#[test]
fn a_tar_with_names_that_lead_out_writes_nothing_and_is_read() {
    let dir = tempfile::tempdir().expect("a folder");
    let text = b"Mar  3 10:00:00 h kernel: [8.1] Kernel panic - not syncing: x\n";
    let mut packer = tar::Builder::new(Vec::new());
    for name in ["/tmp/holdfast-must-not-be/syslog", "../../climbed/syslog"] {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_size(text.len() as u64);
        header.set_cksum();
        packer.append(&header, &text[..]).expect("packed");
    }
    std::fs::write(dir.path().join("x.tar"), packer.into_inner().expect("packed")).expect("written");
    let report = read(dir.path());
    assert!(report.facts.iter().any(|f| f.rule == "kernel.panic"));
    assert_eq!(report.notices.iter().filter(|n| n.kind == "UnsafeName").count(), 2);
    assert!(!Path::new("/tmp/holdfast-must-not-be").exists());
    assert_eq!(std::fs::read_dir(dir.path()).expect("listed").count(), 1);
}

#[test]
fn chinese_logs_are_read_in_both_encodings_and_with_months_in_chinese() {
    let dir = tempfile::tempdir().expect("a folder");
    let gbk =
        [&b"Mar  3 10:02:00 h app: "[..], &[0xb4, 0xe6, 0xb4, 0xa2], b" write: No space left on device\n"]
            .concat();
    std::fs::write(dir.path().join("gbk.log"), gbk).expect("written");
    let utf8 = " 3月 03 10:02:01 h chronyd[7]: System clock was stepped by -32400.283303 seconds\n";
    std::fs::write(dir.path().join("zh.log"), utf8).expect("written");
    let report = read(dir.path());
    let full = report.facts.iter().find(|f| f.rule == "disk.full").expect("the GBK line");
    assert!(full.evidence[0].text.contains("存储"));
    let step = report.facts.iter().find(|f| f.rule == "clock.step").expect("the line with a Chinese month");
    assert!(step.start.as_deref().is_some_and(|s| s.contains("-03-03T10:02:01")), "{:?}", step.start);
}
