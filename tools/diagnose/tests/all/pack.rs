//! Tests that the evidence pack is small, cited, and free of secrets, names and addresses.

use crate::common::{report, syslog, week};
use holdfast_diagnose::report::{Lang, pack, terminal};

#[test]
fn names_and_addresses_get_one_placeholder_each_and_secrets_are_removed() {
    let lines = [
        "4 10:00:01 pumpd[4]: error: 192.168.7.20 (52:54:00:ab:cd:ef, fe80::5054:ff:feab:cdef) refused user anna",
        "4 10:00:02 pumpd[4]: error: kvmhost7.corp.example.org lost 192.168.7.20 and 127.0.0.1 in /home/anna/pump",
        "4 10:00:03 pumpd[4]: error: cannot mail bob@example.org by https://bob:hunter2@relay.example.org/",
        "4 10:00:04 pumpd[4]: error: login failed with password=swordfish",
        "4 10:00:05 pumpd[4]: error: addr:2001:db8::5 2001:db8:1::/64 jo@acme.co db.acme.pl iqn.2020-01.com.acme:a",
    ];

    let text = pack::render(&syslog(week("kvmhost7", &lines))).expect("a pack");

    for private in [
        "192.168",
        "52:54",
        "fe80",
        "anna",
        "kvmhost7",
        "example.org",
        "bob",
        "hunter2",
        "swordfish",
        "2001",
        "acme",
    ] {
        assert!(!text.contains(private), "{private}: {text}");
    }

    assert!(text.contains("<host1>.<domain1> lost <address1> and 127.0.0.1 in /home/<user1>/pump"), "{text}");
    assert!(text.contains("10:00:01+00:00 <host1> syslog:165 pumpd: error: <address1> (<mac1>"), "{text}");
}

#[test]
fn a_full_pack_keeps_the_most_important_line() {
    let filler =
        (0..90).map(|n| format!("Mar  3 10:00:00 n1 pump{n}: error: stage {n} {}\n", "泵 ".repeat(150)));
    let text = pack::render(&syslog(String::from_iter(filler) + "Mar  3 10:00:09 n1 pumpd: fatal: dry\n"))
        .expect("a pack");
    assert!((7000..=pack::MAX_BYTES).contains(&text.len()) && text.contains("fatal: dry"), "{text}");
}

#[test]
fn a_name_in_a_bundle_cannot_control_the_terminal() {
    let log = "Mar  3 10:00:09 n1 pumpd: fatal: dry\n";
    let seen = report(&[("a\x1b[2J.log", log), ("b\x1b[2J", "\x01\x02\x03"), ("etc/hostname", "n\x1b[2J")]);
    let text = pack::render(&seen).expect("a pack") + &terminal::render(&seen, Lang::En, true);
    assert!(text.contains("[2J.log") && !text.contains('\x1b'), "{text:?}");
}
