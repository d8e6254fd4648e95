//! Gives the real programs files as Windows saves them, and values as people type them.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::succeed;
use holdfast_tests::vms::IMAGE;
use serde_json::{Value, json};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ada";
const PASSWORD: &str = "lantern mosaic walrus thimble";
const ANSWERS: &str =
    r#"<?xml version="1.0" encoding="utf-16"?><unattend xmlns="urn:schemas-microsoft-com:unattend"/>"#;

/// Writes a file, and returns its path.
fn file(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = cluster.folder().join(name);
    std::fs::write(&path, content).expect("the folder can be written");
    path.to_string_lossy().into()
}

fn notepad(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn powershell(text: &str) -> Vec<u8> {
    notepad(text).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn assert_refused(cluster: &Cluster, line: &str, cause: &str) -> String {
    let said = cluster.refused(1, &Vec::from_iter(line.split(' ')));
    assert!(said.contains(cause), "{line}: {said}");
    said
}

#[test]
fn a_file_from_windows_gives_the_result_of_a_clean_one_or_names_its_fault() {
    let cluster = Cluster::start(1);
    cluster.add_idle_image();
    cluster.run(1, &format!("vm create {IMAGE} web --memory 256M"));

    check_logins(&cluster);
    check_keys(&cluster);
    check_user_data(&cluster);
    check_typed_values(&cluster);

    let clean = cluster.run(1, "config check");
    let config = cluster.dir(1).join("holdfast.toml");
    let text = std::fs::read_to_string(&config).expect("a configuration");
    std::fs::write(&config, powershell(&text)).expect("it can be written");
    assert_eq!(cluster.run(1, "config check"), clean);
    std::fs::write(&config, b"# B\xfcro").expect("it can be written");
    assert_refused(&cluster, "config check", "save it as UTF-8");
}

/// Sends a body as Windows PowerShell saves it, with a token from a file of Notepad.
fn send(cluster: &Cluster, method: &str, path: &str, body: Value) -> Value {
    let token = std::fs::read_to_string(cluster.dir(1).join("admin.token")).expect("a token");
    let header = format!("Authorization: Bearer {}", notepad(token.trim()));
    let body = format!("@{}", file(cluster, "body", powershell(&format!("{body:#}\n"))));
    let url = format!("https://{}:7402/v1/{path}", cluster.address(1));
    let answer = succeed("curl", &["-sSk", "-X", method, "-H", &header, "--data-binary", &body, &url]);
    serde_json::from_str(&answer).expect("JSON")
}

fn check_logins(cluster: &Cluster) {
    let token = std::fs::read_to_string(cluster.dir(1).join("admin.token")).expect("a token");
    let token = file(cluster, "token", powershell(&token));
    cluster.run(1, &format!("vm ls --connect {} --token-file {token}", cluster.address(1)));

    let saved = format!("{PASSWORD} \n");
    cluster
        .run(1, &format!("user add ada --password-file {}", file(cluster, "password", powershell(&saved))));
    send(cluster, "POST", "users", json!({"name": "bob", "password": notepad(&saved), "role": "viewer"}));
    for user in ["ada", "bob"] {
        let login = send(cluster, "POST", "login", json!({"user": user, "password": PASSWORD}));
        assert!(login["token"].is_string(), "{user}: {login}");
    }

    let latin = file(cluster, "password", b"lantern m\xf6saic walrus");
    assert_refused(cluster, &format!("user add eve --password-file {latin}"), "save it as UTF-8");
}

fn check_keys(cluster: &Cluster) {
    let set = |path: &str| format!("vm cloud-init set web --user ada --ssh-key {path}");
    let base64 = KEY.split(' ').nth(1).expect("a key");
    let putty = format!(
        "---- BEGIN SSH2 PUBLIC KEY ----\nComment: \"ada\"\n{base64}\n---- END SSH2 PUBLIC KEY ----\n"
    );
    cluster.run(1, &set(&file(cluster, "key", powershell(&putty))));
    assert_eq!(cluster.json(1, &["vm", "cloud-init", "show", "web"])["ssh_keys"], json!([KEY]));

    assert_refused(cluster, &set(&file(cluster, "key", &KEY[..50])), "cut off");
    let private = file(cluster, "key", "PuTTY-User-Key-File-3: ssh-ed25519\nPrivate-Lines: 1\nAAAAsecret\n");
    assert!(!assert_refused(cluster, &set(&private), "Save public key").contains("AAAAsecret"));

    let put =
        |keys: Value| send(cluster, "PUT", "vms/web/cloud-init", json!({"user": "bob", "ssh_keys": keys}));
    let lines = Vec::from_iter(putty.lines());
    assert_eq!(put(json!(lines))["ssh_keys"], json!([KEY]));
    assert_eq!(put(json!([notepad(&KEY.replace(' ', "\t"))]))["ssh_keys"], json!([KEY]));
    assert_eq!(put(json!([KEY, &KEY[..52]]))["field"], "ssh_keys");
}

fn check_user_data(cluster: &Cluster) {
    let stored = || cluster.json(1, &["vm", "cloud-init", "show", "web", "--user-data"])["user_data"].take();
    let put = |text: &str| send(cluster, "PUT", "vms/web/cloud-init", json!({"user_data": text}));
    let set = |path: &str| format!("vm cloud-init set web --user-data {path}");

    put(&notepad("\n#!/bin/sh\n"));
    assert_eq!(stored(), "#!/bin/sh\r\n");
    cluster.run(1, &set(&file(cluster, "data", powershell("#cloud-config\nfqdn: büro\n"))));
    assert_eq!(stored(), "#cloud-config\r\nfqdn: büro\r\n");
    assert_refused(cluster, &set(&file(cluster, "data", b"\x1f\x8b\x08")), "unpack it");

    assert!(put(ANSWERS).to_string().contains("declares the encoding utf-16"));
    let answers = file(cluster, "data", powershell(ANSWERS));
    cluster.run(1, &format!("vm create {IMAGE} erp --memory 256M --user-data {answers}"));
    let shown = cluster.run(1, "vm cloud-init show erp --user-data");
    assert_eq!(shown.trim(), ANSWERS.replace("utf-16", "utf-8"));
}

fn check_typed_values(cluster: &Cluster) {
    assert_refused(cluster, "network add lan --bridge a/b", "--bridge: ");
    assert_refused(cluster, "network add lan --uplink a/b", "--uplink: ");
    assert_refused(cluster, "vm interface add web user --mac 00:00:00:00:00:00", "zeros");

    cluster.run(1, "network add lan --bridge absent0");
    let create = format!("vm create {IMAGE} db --memory 256M --network lan --ip");
    assert_refused(cluster, &format!("{create} 192.0.2.0/24"), "that of the network itself");
    assert_refused(cluster, &format!("{create} 192.0.2.9/24 --gateway 192.0.2.255"), "broadcast");
}
