//! Tests of login: negotiation and refusals.

use super::*;
use alloc::format;
use holdfast_types::ChapSecret;

/// Sends one login request and describes the result.
fn outcome(flags: u8, text: &str) -> String {
    let mut client = Client::connect(exports());
    client.login(flags, text);
    let response = client.next_pdu();
    let status = response.header.u16(36);
    let flags = response.header.flags();
    let text = String::from_utf8(response.text()).expect("text").replace('\0', " ");
    format!("status {status:04x} flags {flags:02x} closed {:?}: {text}", client.closed)
}

/// Each case has a name, and the flags and text of a first Login Request. In the flags, `FINAL` asks for a transition,
/// bits 2 and 3 hold the current stage, and bits 0 and 1 the next: 0 is security, 1 operational and 3 full feature.
#[test]
fn the_login_matrix_matches_its_snapshot() {
    let base = [INITIATOR, TARGET].concat();
    let cases: [(&str, u8, String); 17] = [
        ("nothing said", NORMAL, String::new()),
        ("no target", NORMAL, INITIATOR.into()),
        ("no initiator", NORMAL, TARGET.into()),
        ("no such target", NORMAL, format!("{INITIATOR}TargetName=iqn.2026-11.io.holdfast:none\0")),
        ("foreign target", NORMAL, format!("{INITIATOR}TargetName=demo\0")),
        ("discovery", NORMAL, format!("{INITIATOR}SessionType=Discovery\0InitialR2T=Yes\0")),
        ("odd session type", NORMAL, format!("{base}SessionType=Odd\0")),
        ("plain", NORMAL, base.clone()),
        ("from security", FINAL | 1, format!("{base}AuthMethod=CHAP,None\0")),
        ("from security to the end", FINAL | 3, format!("{base}AuthMethod=None\0")),
        ("chap only, none is set", FINAL | 1, format!("{base}AuthMethod=CHAP\0")),
        (
            "all keys",
            NORMAL,
            format!(
                "{base}HeaderDigest=None,CRC32C\0DataDigest=CRC32C\0InitialR2T=No\0ImmediateData=Yes\0\
                 MaxBurstLength=16776192\0FirstBurstLength=4096\0MaxOutstandingR2T=4\0MaxConnections=8\0\
                 DefaultTime2Wait=0\0DefaultTime2Retain=20\0ErrorRecoveryLevel=2\0DataPDUInOrder=No\0\
                 DataSequenceInOrder=No\0MaxRecvDataSegmentLength=262144\0IFMarker=Yes\0OFMarkInt=1~2\0\
                 TaskReporting=FastAbort,RFC3720\0iSCSIProtocolLevel=2\0X-unknown=1\0"
            ),
        ),
        ("values out of bounds", NORMAL, format!("{base}MaxBurstLength=1\0InitialR2T=Maybe\0")),
        ("a length that breaks the rule", NORMAL, format!("{base}MaxRecvDataSegmentLength=1\0")),
        ("a key twice", NORMAL, format!("{base}ImmediateData=No\0ImmediateData=No\0")),
        ("not a pair", NORMAL, format!("{base}nonsense\0")),
        ("backwards", FINAL | (1 << 2), base),
    ];

    let lines: Vec<String> =
        cases.iter().map(|(name, flags, text)| format!("{name}\n    {}", outcome(*flags, text))).collect();
    insta::assert_snapshot!(lines.join("\n"));
}

#[test]
fn a_host_that_never_joined_reports_service_unavailable() {
    for text in [[INITIATOR, TARGET].concat(), format!("{INITIATOR}SessionType=Discovery\0")] {
        let mut client = Client::connect(Exports { not_joined: true, ..Exports::default() });
        client.login(NORMAL, &text);
        assert_eq!(client.next_pdu().header.u16(36), 0x0301, "service unavailable");
        assert_eq!(client.closed, Some(CloseReason::NotReady));
    }
}

#[test]
fn a_target_that_is_not_known_yet_is_refused_only_by_a_newer_map() {
    let text = format!("{INITIATOR}TargetName=iqn.2026-11.io.holdfast:new\0");
    for is_there in [true, false] {
        let mut client = Client::connect(exports());
        client.knows_newest = false;
        client.login(NORMAL, &text);

        client.lookup_finished(false);
        assert_eq!(
            (client.lookups, client.heard.len(), client.closed),
            (2, 0, None),
            "it is looked for again"
        );
        assert_eq!(client.session.next_timer(), None, "the login waits for as long as that takes");

        client.after(Duration::from_secs(60));
        if is_there {
            client
                .exports
                .volumes
                .insert("new".into(), Export { volume: VolumeId(8), size: 1 << 20, unique_id: 8 });
        }

        client.lookup_finished(true);
        assert_eq!(client.next_pdu().header.u16(36), if is_there { 0 } else { 0x0203 });
        assert_eq!(client.login.is_some(), is_there);
    }
}

#[test]
fn a_target_is_found_however_its_name_is_spelled() {
    let mut client = Client::connect(exports());
    client.login(NORMAL, &format!("{INITIATOR}TargetName=IQN.2026-11.io.Holdfast:DEMO\0"));
    assert_eq!(client.next_pdu().header.u16(36), 0);
    assert_eq!(client.login.as_ref().and_then(|l| l.volume), Some(VolumeId(7)));
    client.numbered(request::TEXT, 5, |_| {}, b"SendTargets=iqn.2026-11.io.holdfast:Demo\0");
    let demo = "TargetName=iqn.2026-11.io.holdfast:demo TargetAddress=127.0.0.1:3260,1 ";
    assert_eq!(client.next_text(), demo);
}

#[test]
fn discovery_lists_the_known_targets_if_the_map_cannot_be_refreshed() {
    let mut client = Client::connect(exports());
    client.knows_newest = false;
    client.login(NORMAL, &format!("{INITIATOR}SessionType=Discovery\0"));
    assert_eq!(client.heard.len(), 0);
    client.lookup_finished(false);
    assert_eq!((client.next_pdu().header.u16(36), client.lookups), (0, 1));
}

#[test]
fn the_nexus_is_the_initiator_and_its_isid() {
    let client = Client::logged_in("");
    let login = client.login.expect("logged in");
    assert_eq!(login.initiator, "iqn.2026-11.test:a");
    assert_eq!(login.nexus, "iqn.2026-11.test:a,i,0x800102030405");
    assert_eq!(login.volume, Some(VolumeId(7)));
}

#[test]
fn text_over_several_pdus_is_read_as_one_and_bounded() {
    let mut client = Client::connect(exports());
    client.login(0x40 | (1 << 2), "InitiatorName=iqn.2026-11.te");
    assert_eq!(client.next_text(), "");
    client.login(NORMAL, &["st:a\0", TARGET].concat());
    assert_eq!(client.next_pdu().header.u16(36), 0);
    assert_eq!(client.login.map(|l| l.initiator), Some("iqn.2026-11.test:a".into()));

    let mut endless = Client::connect(exports());
    for _ in 0..9 {
        endless.login(0x40 | (1 << 2), &"a".repeat(8000));
    }
    assert!(matches!(endless.closed, Some(CloseReason::Protocol(_))), "{:?}", endless.closed);
}

#[test]
fn the_longest_login_request_is_read_to_its_end() {
    let mut client = Client::connect(exports());
    let mut header = Header::new(request::LOGIN | 0x40);
    header.0[1] = 0x40 | (1 << 2);
    let bytes = encode(header, vec![Bytes::from(vec![b'a'; 8192])], Digests::default()).concat();
    client.send_bytes(&bytes[..bytes.len() - 1]);
    assert!(client.session.wants_input(), "a byte is missing");
    client.send_bytes(&bytes[bytes.len() - 1..]);
    assert_eq!(client.heard.len(), 1);
}

fn secret() -> ChapSecret {
    ChapSecret { user: "alice".into(), secret: "correct-horse-1".into() }
}

fn guarded() -> Client {
    let mut exports = exports();
    exports.chap = vec![secret()];
    Client::connect(exports)
}

#[test]
fn with_a_secret_no_login_passes_without_chap() {
    let base = [INITIATOR, TARGET].concat();
    for (flags, text) in [
        (NORMAL, base.clone()),
        (NORMAL, format!("{INITIATOR}SessionType=Discovery\0")),
        (FINAL | 1, format!("{base}AuthMethod=None\0")),
    ] {
        let mut client = guarded();
        client.login(flags, &text);
        assert_eq!(client.next_pdu().header.u16(36), 0x0201);
        assert_eq!(client.closed, Some(CloseReason::AuthenticationFailed));
    }
    // Ask to enter the full feature phase without offering `AuthMethod`. The request is not refused, but the
    // login must stay in the security stage.
    let mut client = guarded();
    client.login(FINAL | 3, &base);
    assert_eq!(client.next_pdu().header.flags() & FINAL, 0);
    assert_eq!(client.login, None);
}

#[test]
fn a_public_portal_refuses_all_logins_without_a_secret() {
    let base = [INITIATOR, TARGET].concat();
    for text in [base.clone(), format!("{INITIATOR}SessionType=Discovery\0")] {
        let mut client = Client::connect_to(true, exports());
        client.login(NORMAL, &text);
        assert_eq!(client.next_pdu().header.u16(36), 0x0202);
        assert_eq!(client.closed, Some(CloseReason::NoSecret));
    }
    let mut client = Client::connect_to(true, Exports { chap: vec![secret()], ..exports() });
    client.login(0, &format!("{base}AuthMethod=CHAP\0"));
    assert_eq!(client.next_text(), "TargetPortalGroupTag=1 AuthMethod=CHAP ");
}

#[test]
fn chap_steps_are_accepted_only_in_order() {
    let base = [INITIATOR, TARGET].concat();
    let mut client = guarded();
    client.login(0, &format!("{base}AuthMethod=CHAP,None\0"));
    assert_eq!(client.next_text(), "TargetPortalGroupTag=1 AuthMethod=CHAP ");
    client.login(0, "CHAP_A=5\0");
    let text = client.next_text();
    assert!(text.starts_with("CHAP_A=5 CHAP_I=9 CHAP_C=0x"), "{text}");
    client.login(FINAL | 1, "CHAP_N=alice\0CHAP_R=0x00000000000000000000000000000000\0");
    assert_eq!(client.next_pdu().header.u16(36), 0x0201);

    let mut early = guarded();
    early.login(0, &format!("{base}AuthMethod=CHAP\0CHAP_N=alice\0CHAP_R=0x00\0"));
    assert_eq!(early.next_pdu().header.u16(36), 0x0201);
    let mut mutual = guarded();
    mutual.login(0, &format!("{base}AuthMethod=CHAP\0CHAP_I=1\0CHAP_C=0x00\0"));
    assert_eq!(mutual.next_pdu().header.u16(36), 0x0201);
}

/// Returns a remote initiator that has received the challenge for `target`. Alice has the volume `demo`, and Bob has none.
fn challenged(target: &str) -> Client {
    let mut exports = exports();
    exports.chap = vec![secret(), ChapSecret { user: "bob".into(), secret: "battery-staple-2".into() }];
    exports.clients.insert(VolumeId(7), vec![holdfast_types::VolumeClient::Chap("alice".into())]);

    let mut client = Client::connect_from(ClientOrigin::Remote([192, 0, 2, 7].into()), true, exports);
    client.login(0, &format!("{INITIATOR}{target}AuthMethod=CHAP\0"));
    assert_eq!(client.next_pdu().header.u16(36), 0, "nothing is revealed before the authentication");
    client.login(0, "CHAP_A=5\0");
    client.next_pdu();
    client
}

fn prove(client: &mut Client, user: &str, secret: &str) {
    use md5::{Digest, Md5};
    let proof = Md5::digest([&[9][..], secret.as_bytes(), &Md5::digest([9; 32])].concat());
    let proof: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
    client.login(FINAL | 3, &format!("CHAP_N={user}\0CHAP_R=0x{proof}\0"));
}

#[test]
fn a_volume_of_another_account_looks_like_a_missing_one() {
    let missing = "TargetName=iqn.2026-11.io.holdfast:none\0";
    for (target, user, secret, status, closed) in [
        (TARGET, "alice", "correct-horse-1", 0, None),
        (TARGET, "bob", "battery-staple-2", 0x0203, Some(CloseReason::NotAClient)),
        (missing, "bob", "battery-staple-2", 0x0203, Some(CloseReason::NoSuchTarget)),
        (TARGET, "alice", "battery-staple-2", 0x0201, Some(CloseReason::AuthenticationFailed)),
        (missing, "alice", "battery-staple-2", 0x0201, Some(CloseReason::AuthenticationFailed)),
    ] {
        let mut client = challenged(target);
        prove(&mut client, user, secret);
        assert_eq!((client.next_pdu().header.u16(36), client.closed), (status, closed), "{target} {user}");
    }
}

#[test]
fn a_login_waits_for_a_map_that_may_name_its_account_as_a_client() {
    let mut client = challenged(TARGET);
    client.knows_newest = false;
    prove(&mut client, "bob", "battery-staple-2");
    assert_eq!(client.heard.len(), 0);

    client.exports.clients.insert(VolumeId(7), vec![holdfast_types::VolumeClient::Chap("bob".into())]);
    client.lookup_finished(true);
    assert_eq!(client.login.and_then(|login| login.chap_user).as_deref(), Some("bob"));
}

#[test]
fn discovery_names_only_the_targets_of_the_account() {
    for (user, secret, count) in [("alice", "correct-horse-1", 1), ("bob", "battery-staple-2", 0)] {
        let mut client = challenged("SessionType=Discovery\0");
        prove(&mut client, user, secret);
        client.next_pdu();
        for question in ["SendTargets=All\0", "SendTargets=iqn.2026-11.io.holdfast:demo\0"] {
            client.numbered(request::TEXT, 5, |_| {}, question.as_bytes());
            assert_eq!(client.next_text().matches("TargetName=").count(), count, "{user}: {question}");
        }
    }
}

#[test]
fn a_login_that_is_not_finished_in_time_ends() {
    let mut client = Client::connect(exports());
    assert_eq!(client.session.next_timer(), Some(Time(0) + crate::session::LOGIN_TIMEOUT));
    client.after(Duration::from_secs(14));
    assert_eq!(client.closed, None);
    client.after(Duration::from_secs(1));
    assert_eq!(client.closed, Some(CloseReason::Timeout));
}

#[test]
fn discovery_names_every_target_and_its_portal() {
    let mut client = Client::connect(exports());
    client.login(NORMAL, &format!("{INITIATOR}SessionType=Discovery\0"));
    client.next_pdu();
    let ask = |client: &mut Client, text: &str| {
        client.numbered(request::TEXT, 5, |_| {}, text.as_bytes());
        client.next_text()
    };
    let demo = "TargetName=iqn.2026-11.io.holdfast:demo TargetAddress=127.0.0.1:3260,1 ";
    assert_eq!(ask(&mut client, "SendTargets=All\0"), demo);
    assert_eq!(ask(&mut client, "SendTargets=iqn.2026-11.io.holdfast:demo\0"), demo);
    assert_eq!(ask(&mut client, "SendTargets=iqn.2026-11.io.holdfast:none\0"), "");
    assert_eq!(ask(&mut client, "Unheard=1\0"), "Unheard=NotUnderstood ");
    client.command(6, &[0; 6], 0, 0, &[]);
    assert_eq!(client.next_pdu().header.opcode(), crate::pdu::response::REJECT);
}

#[test]
fn a_long_list_of_targets_comes_in_as_many_parts_as_the_initiator_takes() {
    let mut client = Client::connect(exports());
    for n in 0..400 {
        let export = Export { volume: VolumeId(100 + n), size: 1 << 20, unique_id: n };
        client.exports.volumes.insert(format!("volume-{n:03}"), export);
    }
    client.login(NORMAL, &format!("{INITIATOR}SessionType=Discovery\0"));
    client.next_pdu();
    client.numbered(request::TEXT, 5, |_| {}, b"SendTargets=All\0");
    let mut text = Vec::new();
    loop {
        let part = client.next_pdu();
        assert!(part.header.data_bytes() <= 8192);
        text.extend(part.text());
        if part.header.is_final() {
            break;
        }
        let tag = part.header.transfer_tag();
        client.numbered(request::TEXT, 5, |h| h.set_u32(20, tag), b"");
    }
    assert_eq!(String::from_utf8(text).expect("text").matches("TargetName=").count(), 401);
}
