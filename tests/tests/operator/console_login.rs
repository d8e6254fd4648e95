//! Tests the console's login form, its pages for people, and the view of a role on a tag. See `console.rs` for the browser.

use crate::console::{assert_same_origin, click, enter, link, open_tab};
use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// The final space is part of the password, so no form may trim it.
const PASSWORD: &str = "walrus pencil orbit meadow ";

fn text_of(browser: &mut Browser, selector: &str) -> String {
    let script = format!("[...document.querySelectorAll({selector:?})].map((it) => it.innerText).join()");
    browser.evaluate(&script).as_str().expect("it is a text").to_owned()
}

/// Computes a code of RFC 6238 with the browser's cryptography, which shares nothing with the server's.
fn one_time_code(browser: &mut Browser, secret: &str, steps_ahead: u8) -> String {
    let code = browser.evaluate(&format!(
        "(async () => {{
            const bits = [...'{secret}'].map((it) => 'ABCDEFGHIJKLMNOPQRSTUVWXYZ234567'.indexOf(it).toString(2).padStart(5, 0));
            const bytes = Uint8Array.from(bits.join('').match(/.{{8}}/g), (byte) => parseInt(byte, 2));
            const key = await crypto.subtle.importKey('raw', bytes, {{name: 'HMAC', hash: 'SHA-1'}}, false, ['sign']);
            const step = new DataView(new ArrayBuffer(8));
            step.setUint32(4, Date.now() / 30000 + {steps_ahead});
            const mac = new DataView(await crypto.subtle.sign('HMAC', key, step));
            return String((mac.getUint32(mac.getUint8(19) & 15) & 0x7fffffff) % 1e6).padStart(6, 0);
        }})()"
    ));
    code.as_str().expect("it is a text").to_owned()
}

fn send_password(browser: &mut Browser) {
    enter(browser, ".login [autocomplete=username]", "carol");
    enter(browser, ".login [autocomplete=current-password]", PASSWORD);
    click(browser, ".login", "Log in");
}

fn send_code(browser: &mut Browser, code: &str) {
    enter(browser, ".login [autocomplete=one-time-code]", code);
    click(browser, ".login", "Log in");
}

fn follow(browser: &mut Browser, path: &str) {
    browser.evaluate(&format!("document.querySelector('a[href=\"{path}\"]').click()"));
}

fn add_carol(admin: &mut Browser) {
    click(admin, "main", "Add user…");
    enter(admin, "dialog [name=name]", "carol");
    enter(admin, "dialog [name=tag]", "office");
    admin.evaluate("document.querySelector('dialog [value=operator]').click()");
    enter(admin, "dialog [name=password]", "password1234");
    click(admin, "dialog[open]", "Add");
    until("the weak password is refused", LIMIT, || {
        admin.evaluate("document.querySelector('dialog [aria-invalid=true]')?.name") == "password"
    });
    enter(admin, "dialog [name=password]", PASSWORD);
    click(admin, "dialog[open]", "Add");
    admin.wait_text(&["operator on tag office", "Reset login…"]);
}

/// Visits each page that the console offers, starting on the VM's page. No page may show the other VM, and no request may
/// be refused.
fn assert_sees_only_the_office(carol: &mut Browser) {
    for (tab, words) in [
        ("hardware", &["Boot order"][..]),
        ("snapshots", &["No snapshots", "Take snapshot…"]),
        ("backups", &["No backups yet"]),
        ("summary", &["Failover", "without policy"]),
    ] {
        open_tab(carol, tab);
        carol.wait_text(words);
    }
    assert_eq!(text_of(carol, "header.page button"), "Start,Protect");
    click(carol, "header.page", "Protect");
    carol.wait_text(&["Take snapshot…"]);
    assert_eq!(text_of(carol, "[role=menuitem]"), "Take snapshot…,Back up now…");
    assert_eq!(
        text_of(carol, "nav > a:not(.brand) > span"),
        "VMs,Volumes,Backups,Bin,Alarms,Tasks,Events,Settings"
    );

    for (path, words) in [
        ("/", &["Uptime", "desk"][..]),
        ("/volumes", &["Used by", "desk"]),
        ("/volumes/desk", &["Statistics"]),
        ("/volumes/desk?tab=events", &["What happened"]),
        ("/backups", &["No backups yet"]),
        ("/bin", &["The bin is empty"]),
        ("/alarms", &[]),
        ("/tasks", &[]),
        ("/events", &["Message", "desk"]),
        ("/settings", &["Second factor"]),
    ] {
        follow(carol, path);
        // A page sends its requests after its first frame.
        carol.evaluate("new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame))");
        carol.wait_text(words);
        assert!(!carol.text().contains("payroll"), "{path}");
        assert_eq!(text_of(carol, "[role=alert], .wrong"), "", "{path}");
    }

    assert_eq!(carol.errors().iter().find(|said| said.contains("403") || said.contains("404")), None);
}

/// The admin creates the user Carol, with a role only for the tag `office`. She must turn on one-time codes, each of which
/// works once. She then logs in with the next period's code and with a recovery code, until the admin removes her.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn a_colleague_logs_in_with_a_code_sees_only_her_vms_and_is_thrown_out() {
    let cluster = Cluster::start(1);
    for (name, tag) in [("desk", "office"), ("payroll", "finance")] {
        cluster.run(1, &format!("vm create {name} --disk 1M --memory 128M --tags {tag}"));
    }

    let url = |path: &str| format!("https://{}:7402{path}", cluster.address(1));
    let mut admin = Browser::start();
    let mut carol = Browser::start();
    carol.open(&url("/"));
    carol.wait_text(&["No user can log in yet"]);

    admin.open(&link(&cluster, 1, "admin"));
    admin.wait_text(&["host-1"]);
    admin.open(&url("/settings?tab=users"));
    add_carol(&mut admin);

    carol.open(&url("/vms/desk"));
    send_password(&mut carol);
    assert_sees_only_the_office(&mut carol);

    click(&mut admin, "main", "Require second factor…");
    admin.wait_text(&["can do nothing else"]);
    click(&mut admin, "dialog[open]", "Require");
    carol.wait_text(&["This cluster requires a one-time code"]);

    click(&mut carol, "main", "Turn on…");
    carol.wait_text(&["Scan this code"]);
    let secret = text_of(&mut carol, "dialog .secret");
    let code = one_time_code(&mut carol, &secret, 0);
    enter(&mut carol, "dialog [name=code]", &code);
    enter(&mut carol, "dialog [name=password]", PASSWORD);
    click(&mut carol, "dialog[open]", "Turn on");
    carol.wait_text(&["Store your recovery codes"]);
    let recovery_codes = text_of(&mut carol, "dialog .secret");
    click(&mut carol, "dialog[open]", "Done");
    click(&mut carol, "main", "Continue to the console");

    click(&mut carol, "nav", "Log out");
    send_password(&mut carol);
    send_code(&mut carol, &code);
    until("the used code is refused", LIMIT, || !text_of(&mut carol, ".login .wrong").is_empty());

    let code = one_time_code(&mut carol, &secret, 1);
    send_code(&mut carol, &code);

    click(&mut carol, "nav", "Log out");
    send_password(&mut carol);
    send_code(&mut carol, recovery_codes.lines().next().expect("there are codes"));
    carol.wait_text(&["desk", "operator on tag office"]);

    click(&mut admin, "main", "Remove…");
    admin.wait_text(&["their sessions and join tokens end"]);
    click(&mut admin, "dialog[open]", "Remove");
    carol.wait_text(&["Your session has ended"]);
    assert!(!carol.text().contains("desk"));

    follow(&mut admin, "/settings?tab=credentials");
    admin.wait_text(&["To revoke", "holdfast join-token rm"]);
    follow(&mut admin, "/settings?tab=joins");
    click(&mut admin, "main", "Revoke…");
    admin.wait_text(&["No host can join"]);
    click(&mut admin, "dialog[open]", "Revoke");
    admin.wait_text(&["No join tokens"]);

    assert_same_origin(&carol, &cluster, 1);
    assert_same_origin(&admin, &cluster, 1);
}
