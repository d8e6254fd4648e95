//! Tests the web console in a real browser against real daemons. The console must update without a reload,
//! enforce access control, and contact no other server.
//!
//! The tests need Chromium (`apt-get install --no-install-recommends chromium-headless-shell`) and are
//! ignored by default. To run them:
//! `./x test console::`

use crate::management::{Company, EC, NAME};
use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{command, until};

const COOKIE: &str = "__Host-holdfast";

pub(crate) fn link(cluster: &Cluster, host: usize, role: &str) -> String {
    let link = cluster.json(host, &["web-console", "--role", role]);
    link["url"].as_str().expect("a link has a URL").to_owned()
}

/// Sends a request to a host and returns the HTTP status.
fn status(cluster: &Cluster, host: usize, path: &str, arguments: &[&str]) -> String {
    let url = format!("https://{}:7402{path}", cluster.address(host));
    let plain = ["-ks", "-o", "/dev/null", "-w", "%{http_code}", &url];
    command::succeed("curl", &[&plain[..], arguments].concat())
}

/// Asserts that the page contacted only `host`, obeyed the Content Security Policy and threw no exception.
pub(crate) fn assert_same_origin(browser: &Browser, cluster: &Cluster, host: usize) {
    let home = format!("://{}:7402/", cluster.address(host));
    let foreign = |url: &&String| !url.contains(&home) && !url.starts_with("data:") && *url != "about:blank";
    assert_eq!(browser.requested_urls().iter().find(foreign), None);
    assert!(browser.requested_urls().len() > 20, "{:?}", browser.requested_urls());
    let refused = |said: &&String| said.starts_with("security:") || said.contains("Content Security Policy");
    assert_eq!(browser.errors().iter().find(refused), None);
    assert_eq!(browser.errors().iter().find(|said| said.contains("exception")), None);
}

/// Waits until the overview shows a healthy cluster without urgent alarms. It says "All is well" only on an idle machine.
pub(crate) fn wait_for_calm(browser: &mut Browser) {
    let is_calm = "/^(All is well|No urgent alarms.*)\\s+All data is available[^,]/.test(document.querySelector('.verdict')?.innerText)";
    until("the overview is calm", LIMIT, || browser.evaluate(is_calm) == true);
}

/// Checks the command line and the console while the third of three hosts is down. No copy can be rebuilt, and a new
/// volume still gets three copies.
fn assert_missing_host_changes_no_rule(cluster: &Cluster, browser: &mut Browser) {
    assert!(!browser.text().contains("host lost"), "no alarm advises giving up the host");
    until("the control plane knows that the host is down", LIMIT, || {
        cluster.try_cli(1, &["host", "lost", "host-3", "--dry-run"]).is_ok()
    });
    let said = cluster.refused(1, &["host", "lost", "host-3"]);
    assert!(said.contains("cannot be rebuilt") && said.contains("--yes"), "{said}");

    browser.evaluate("document.querySelector('nav a[href=\"/volumes\"]').click()");
    click(browser, "main", "New volume…");
    browser.wait_text(&["3, or the number of hosts"]);
    let wrong_field = "document.querySelector('dialog [aria-invalid=true]')?.name ?? location.pathname";
    for (name, size, outcome) in
        [("data", "4096", "size"), (VOLUME, "64M", "name"), ("data", "64M", "/volumes/data")]
    {
        for (field, value) in [("name", name), ("size", size)] {
            browser.evaluate(&format!("document.querySelector('dialog [name={field}]').value = '{value}'"));
        }
        click(browser, "dialog[open]", "Create");
        until(&format!("the form leads to {outcome}"), LIMIT, || browser.evaluate(wrong_field) == outcome);
    }
    assert_eq!(cluster.json(1, &["volume", "show", "data"])["copies"], 3);
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_shows_what_happens_without_a_reload() {
    let mut cluster = Cluster::start(3);
    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    wait_for_calm(&mut browser);
    browser.wait_text(&["host-1", "host-2", "host-3", "Any one host may fail"]);

    browser.evaluate("window.isFirstPage = true; document.querySelector('nav a[href=\"/volumes\"]').click()");
    browser.wait_text(&["New volume", VOLUME]);
    cluster.cli(2, &["volume", "create", "archive", "--size", "1G"]);
    browser.wait_text(&["archive"]);

    browser.evaluate("document.querySelector('nav a[href=\"/\"]').click()");
    cluster.kill(3);
    browser.wait_text(&[
        "needs attention now",
        "host-3",
        "bring the host back",
        "Its segments and VMs fail over",
    ]);
    browser.wait_text(&["measured on 2 of 3 hosts", "Too few hosts would be left", "Effect"]);
    let banners = "[...document.querySelectorAll('.alarms li')].map((it) => it.innerText).filter((text) => /host-down|copies-/.test(text))";
    assert_eq!(browser.evaluate(banners).as_array().map(Vec::len), Some(1), "{}", browser.text());

    assert_missing_host_changes_no_rule(&cluster, &mut browser);
    browser.evaluate("document.querySelector('nav a[href=\"/\"]').click()");
    cluster.start_host(3);
    cluster.wait_healthy();
    wait_for_calm(&mut browser);

    // When the serving host dies, the page marks its data as stale. It reconnects when the host is back.
    cluster.kill(1);
    browser.wait_text(&["Status unknown", "host-1 has not answered"]);
    let figures = "document.querySelectorAll('.figures meter, .figures .ok').length";
    assert_eq!(browser.evaluate(figures), 0, "old figures are withdrawn");

    // Even a page that was not opened before works while the host is down.
    browser.evaluate("document.querySelector('nav a[href=\"/hosts\"]').click()");
    browser.wait_text(&["Version", "Add host"]);
    browser.evaluate("document.querySelector('nav a[href=\"/\"]').click()");

    cluster.start_host(1);
    wait_for_calm(&mut browser);
    assert_eq!(browser.evaluate("window.isFirstPage"), true, "it was never loaded anew");
    assert_same_origin(&browser, &cluster, 1);
}

/// A viewer's login link is used twice, and the viewer's session tries to make changes. A rotation of the admin token
/// finally ends the session.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn a_login_link_works_once_and_grants_only_its_role() {
    let cluster = Cluster::start(3);
    let mut browser = Browser::start();
    let link = link(&cluster, 1, "viewer");
    browser.open(&link);
    wait_for_calm(&mut browser);
    browser.wait_text(&["viewer"]);

    browser.evaluate("document.querySelector('nav a[href=\"/volumes\"]').click()");
    browser.wait_text(&[VOLUME]);
    // No role has buttons until the actions have loaded.
    browser.evaluate("import(new URL('actions/index.js', document.querySelector('script[src]').src)).then(() => new Promise(requestAnimationFrame))");
    assert!(!browser.text().contains("New volume"), "a viewer sees no button that it may not use");

    let write = "fetch('/v1/volumes', {method: 'POST', body: '{\"name\": \"mine\", \"size\": 4096}'}).then((answer) => answer.status)";
    assert_eq!(browser.evaluate(write), 403);
    assert_same_origin(&browser, &cluster, 1);

    let cookie = browser.cookie(COOKIE).expect("it has a session");
    assert_eq!(browser.evaluate("document.cookie"), "", "no script sees it");
    browser.open(&link);
    browser.wait_text(&["Not logged in", "has already been used"]);

    // Every host accepts the session cookie. Forged cookies and cross-origin requests are rejected.
    let cookie_header = |cookie: &str| format!("Cookie: {COOKIE}={cookie}");
    let [ours, forged] = [cookie_header(&cookie), cookie_header(&cookie.replacen('.', ".0", 1))];
    let origin = format!("Origin: https://{}:7402", cluster.address(2));
    // The last `-H` takes the Origin header that each request appends.
    let post_with_header = ["-X", "POST", "-H", &ours, "-H"];
    assert_eq!(status(&cluster, 2, "/v1/volumes", &["-H", &ours]), "200");
    assert_eq!(status(&cluster, 2, "/v1/volumes", &["-H", &forged]), "401");

    let from_another_site = [&post_with_header[..], &["Origin: https://elsewhere.example"]].concat();
    assert_eq!(status(&cluster, 2, "/v1/login-links", &from_another_site), "403");
    assert_eq!(
        status(&cluster, 2, "/v1/uploads/1", &["-X", "PUT", "-d", "x", "-H", &ours, "-H", &origin]),
        "403"
    );
    // With the correct origin, the request is rejected because of the viewer role.
    assert_eq!(
        status(&cluster, 2, "/v1/vms?dry_run=true", &[&post_with_header[..], &[&origin]].concat()),
        "403"
    );

    cluster.wait_event("browser-refused", "invalid console session", "");
    cluster.wait_event("browser-refused", "a page from another site", "");

    browser.open(&format!("https://{}:7402/", cluster.address(1)));
    wait_for_calm(&mut browser);
    browser.wait_text(&["viewer"]);
    cluster.cli(1, &["admin-token", "rotate"]);
    browser.wait_text(&["Your session has ended"]);
    until("the session is void", LIMIT, || status(&cluster, 2, "/v1/volumes", &["-H", &ours]) == "401");
}

/// The search finds a VM by its MAC address in another notation, and by an exact tag. The two VMs with the tag `prod` are
/// then selected and started, so only `mail` stays stopped.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_finds_vms_and_starts_the_selected_ones_with_one_request() {
    let cluster = Cluster::start(1);
    // The host lacks the bridge, so a start leaves the VMs pending and costs nothing.
    cluster.run(1, "network add nowhere --bridge absent0");
    for (name, tag) in [("db", "prod"), ("mail", "production"), ("web", "prod")] {
        cluster.run(1, &format!("vm create {name} --disk 1M --memory 128M --network nowhere --tags {tag}"));
    }

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "operator"));
    browser.wait_text(&["3 VMs without policy"]);
    assert!(!browser.text().contains("Disarm"), "the overview does not offer it");
    browser.evaluate("document.querySelector('nav a[href=\"/hosts\"]').click()");
    click(&mut browser, "main", "Disarm high availability…");
    click(&mut browser, "dialog[open]", "Disarm");
    browser.wait_text(&["No VM restarts elsewhere until"]);
    browser.evaluate("document.querySelector('nav a[href=\"/\"]').click()");
    click(&mut browser, ".figures", "Arm high availability");
    browser.wait_text(&["Too few hosts would be left"]);

    let mac = cluster.vm("mail")["interfaces"][0]["mac"].as_str().expect("an address").replace(':', "-");
    for (words, found) in [(mac.to_uppercase().as_str(), "mail"), ("tag:prod", "web,db")] {
        browser.open(&format!("https://{}:7402/vms?q={words}&sort=-vm", cluster.address(1)));
        let names = "[...document.querySelectorAll('td.tick + td')].map((cell) => cell.innerText).join()";
        until(&format!("{words} finds {found}"), LIMIT, || browser.evaluate(names) == found);
    }

    browser.evaluate("document.querySelector('th input').click()");
    click(&mut browser, ".selection", "Start 2…");
    click(&mut browser, "dialog[open]", "Start");
    // The notification gives the reason why each VM waits.
    browser.wait_text(&["pending", "db: ", "web: "]);

    assert_eq!(
        ["db", "mail", "web"].map(|name| cluster.vm(name)["state"] == "stopped"),
        [false, true, false]
    );
    assert_eq!(browser.requested_urls().iter().filter(|url| url.ends_with("/v1/vm-actions")).count(), 1);
    assert_same_origin(&browser, &cluster, 1);
}

/// Makes the page see this CPU load on all hosts, and no use of memory. The real load depends on the other tests.
fn pretend_load(browser: &mut Browser, cpu_percent: u8) {
    browser.evaluate(&format!(
        "window.realFetch ??= fetch;
        window.fetch = async (path, options) => {{
            const answer = await realFetch(path, options);
            if (path !== '/v1/summary') return answer;
            const summary = await answer.json();
            for (const host of summary.hosts) host.live = {{load: {{cpu_percent: {cpu_percent}, memory_used: 0}}}};
            return Response.json(summary);
        }};
        import(new URL('shared/api.js', document.querySelector('script[src]').src)).then((api) => api.changed.value++)"
    ));
}

/// A new cluster gets a user from its list of steps. The VMs with the tag `prod` are then selected by their group. The
/// snapshot of `db` fails, because its name is taken.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_names_what_is_missing_and_queues_work_for_a_group_of_vms() {
    let cluster = Cluster::start(1);
    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    browser.wait_text(&["Finish the setup", "Nobody is told of an alarm"]);
    click(&mut browser, ".steps", "Add user…");
    submit(
        &mut browser,
        "field('name').value = 'ada'; field('password').value = 'walrus pencil orbit meadow'",
        "Add",
    );
    until("the step is done", LIMIT, || !browser.text().contains("Add user"));

    pretend_load(&mut browser, 5);
    browser.wait_text(&["All is well"]);
    for (name, tags) in [("db", "prod,sql"), ("mail", "office"), ("web", "prod")] {
        cluster.run(1, &format!("vm create {name} --disk 1M --memory 128M --tags {tags}"));
    }
    pretend_load(&mut browser, 100);
    browser.wait_text(&["No urgent alarms, but host-1 is saturated and 3 VMs lack regular backups"]);

    browser.open(&format!("https://{}:7402/vms?group=tag&fold=office", cluster.address(1)));
    let lines = "[...document.querySelectorAll('td.tick + td')].map((cell) => cell.innerText).join()";
    until("the VMs are grouped", LIMIT, || browser.evaluate(lines) == "office 1,prod 2,db,web,sql 1,db");
    browser.evaluate("document.querySelector('[aria-label=\"Select group prod\"]').click()");

    cluster.post(1, "/v1/vms/db/snapshots", &serde_json::json!({"name": "before"})).expect("a snapshot");
    click(&mut browser, ".selection", "Snapshot 2…");
    submit(&mut browser, "field('name').value = 'before'", "Snapshot");
    browser.wait_text(&["Snapshots: 1 of 2 VMs done, 1 failed", "db: "]);
    assert_eq!(
        cluster.request(1, "GET", "/v1/vms/web/snapshots").expect("a list")["items"][0]["name"],
        "before"
    );

    let folder = cluster.folder().join("nas");
    cluster.run(1, &format!("backup target add {} --name nas", folder.display()));
    click(&mut browser, ".selection", "Back up 2…");
    submit(&mut browser, "", "Back up");
    browser.wait_text(&["Backups: 2 of 2 VMs done"]);
    assert_eq!(cluster.request(1, "GET", "/v1/backup-targets/nas/backups").expect("a list")["total"], 2);

    click(&mut browser, ".selection", "Tag 2…");
    click_on(&mut browser, "#field-add");
    browser.evaluate("document.querySelector('#field-add').focus()");
    browser.write("shop");
    browser.press("Enter", false);
    click(&mut browser, "dialog[open]", "Tag");
    browser.wait_text(&["Tags: 2 of 2 VMs done"]);
    assert_eq!(cluster.vm("web")["tags"], serde_json::json!(["prod", "shop"]));

    // The VM `db` would leave its backup policy, so it keeps its tags.
    cluster.run(1, "backup policy add daily --tags sql --target nas --every 300d --keep 3");
    until("the list has the new tags", LIMIT, || browser.text().contains("shop 2"));
    click(&mut browser, ".selection", "Tag 2…");
    submit(
        &mut browser,
        "for (const tag of ['shop', 'sql']) document.querySelector(`dialog input[value=${tag}]`).click()",
        "Tag",
    );
    browser.wait_text(&["Tags: 1 of 2 VMs done, 1 failed", "confirm the loss"]);
    assert_eq!(cluster.vm("db")["tags"], serde_json::json!(["prod", "shop", "sql"]));
    assert_same_origin(&browser, &cluster, 1);

    // The host keeps the result, until the user closes it.
    browser.open(&format!("https://{}:7402/vms", cluster.address(1)));
    click(&mut browser, ".batch", "Close");
    until("the result is gone", LIMIT, || !browser.text().contains("VMs done"));

    // The page of a VM leads to its own backups, and to no others.
    browser.open(&format!("https://{}:7402/vms/web", cluster.address(1)));
    choose(&mut browser, "Protect", "Restore from a backup…");
    browser.wait_text(&["Restore files…"]);
    let names =
        "[...document.querySelectorAll('main tbody td:first-child')].map((cell) => cell.innerText).join()";
    assert_eq!(browser.evaluate(names), "web");
    click(&mut browser, "main", "Restore…");
    submit(&mut browser, "", "Restore");
    until("the VM is restored", LIMIT, || cluster.try_cli(1, &["vm", "show", "web-restored"]).is_ok());

    // The only host holds the only copies, so it must not be switched off.
    browser.open(&format!("https://{}:7402/hosts/1", cluster.address(1)));
    click(&mut browser, "header.page", "Begin maintenance…");
    click(&mut browser, "dialog[open]", "Begin");
    browser.wait_text(&["Do not switch this host off yet", "have their only copy on this host"]);
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_pauses_and_resumes_rebalancing() {
    let cluster = Cluster::start(1);
    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "operator"));
    for (before, verb) in [("balanced", "Pause"), ("paused", "Resume")] {
        browser.wait_text(&[before]);
        let menu = "document.querySelector('[aria-label=\"Actions for default\"]')";
        until("the menu opens", LIMIT, || browser.evaluate(&format!("{menu}?.click(), !!{menu}")) == true);
        browser.wait_text(&[&format!("{verb} rebalancing")]);
        browser.press("Enter", false);
        browser.wait_text(&["the disks are about equally full", "No copy would move"]);
        let button =
            format!("[...document.querySelectorAll('button')].find((b) => b.innerText === '{verb}')");
        browser.evaluate(&format!("{button}.click()"));
        until("the dialog is closed", LIMIT, || !browser.text().contains("No copy would move"));
    }
    until("both changes are in the event log", LIMIT, || cluster.events("pool-rebalancing").len() == 2);
    browser.wait_text(&["balanced"]);
    assert_same_origin(&browser, &cluster, 1);
}

/// Waits for an enabled button with this text below the element `within`, and clicks it.
pub(crate) fn click(browser: &mut Browser, within: &str, text: &str) {
    let script = format!(
        "[...document.querySelectorAll('{within} button:enabled')]
            .filter((button) => button.innerText === '{text}').map((button) => button.click()).length"
    );
    until(&format!("{text} is clicked"), LIMIT, || browser.evaluate(&script) == 1);
}

/// Chooses an action from a menu in the head of an object's page.
fn choose(browser: &mut Browser, menu: &str, action: &str) {
    click(browser, "header.page", menu);
    click(browser, "[role=menu]", action);
}

/// Waits for an element that matches the CSS selector, and clicks it.
fn click_on(browser: &mut Browser, selector: &str) {
    let script = format!("[document.querySelector({selector:?})].some((it) => (it?.click(), it))");
    until(&format!("{selector} is clicked"), LIMIT, || browser.evaluate(&script) == true);
}

pub(crate) fn open_tab(browser: &mut Browser, tab: &str) {
    click_on(browser, &format!(".tabs a[href$='?tab={tab}']"));
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_undoes_writes_and_a_deletion() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.fill(VOLUME, 0..8, 1);

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    wait_for_calm(&mut browser);
    browser.wait_text(&["1 host up", "1 volume healthy"]);

    browser.open(&format!("https://{}:7402/volumes/{VOLUME}?tab=snapshots", cluster.address(1)));
    click(&mut browser, "main", "Take snapshot…");
    browser.wait_text(&["defaults to the current time"]);
    browser.evaluate("document.querySelector('dialog [name=name]').value = 'Before update'");
    click(&mut browser, "dialog[open]", "Take snapshot");
    browser.wait_text(&["before-update is taken", "Before update", "manual"]);
    open_tab(&mut browser, "summary");
    browser.wait_text(&[" ago"]);
    open_tab(&mut browser, "snapshots");

    cluster.fill(VOLUME, 0..8, 2);
    click(&mut browser, "main", "Roll back…");
    browser.wait_text(&["The current data is kept"]);
    // The host may not have noticed yet that the test's client has disconnected.
    browser.evaluate("document.querySelector('dialog [name=force]').click()");
    click(&mut browser, "dialog[open]", "Roll back");
    browser.wait_text(&["before-rollback-"]);
    until("the rollback is done", LIMIT, || {
        let tasks = "fetch('/v1/tasks?q=roll&state=done').then((answer) => answer.json())";
        browser.evaluate(tasks)["total"] == 1
    });

    choose(&mut browser, "More", "Delete…");
    browser.wait_text(&["restore it for 7 days"]);
    click(&mut browser, "dialog[open]", "Delete");
    browser.wait_text(&["is in the bin"]);

    browser.open(&format!("https://{}:7402/bin", cluster.address(1)));
    click(&mut browser, "main", "Restore…");
    click(&mut browser, "dialog[open]", "Restore");
    browser.wait_text(&["is restored", "The bin is empty"]);

    cluster.assert_content(1, VOLUME, &[(0..8, 1)]);
    assert_eq!(cluster.snapshots(VOLUME).len(), 2);
    assert_same_origin(&browser, &cluster, 1);
}

/// `Company` stands for a company's certificate authority, which issues a certificate that is valid since yesterday. The
/// dialog is submitted first with the wrong private key, and then with the right one.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_installs_and_removes_a_certificate() {
    let cluster = Cluster::start(1);
    let company = Company::new(&cluster);
    company.issue("good", EC, "-1d");

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    wait_for_calm(&mut browser);
    browser.open(&format!("https://{}:7402/settings?tab=certificate", cluster.address(1)));
    click(&mut browser, "main", "Install certificate…");
    browser.wait_text(&["Private key"]);
    browser.evaluate(&format!("document.querySelector('dialog [name=name]').value = '{NAME}'"));

    for (key, outcome) in [("root.key", "the key belongs to no"), ("good.key", "https://hf.example.org:7402")]
    {
        for (field, file) in [("chain", "good.pem"), ("key", key)] {
            browser.evaluate(&format!(
                "{{ const chosen = new DataTransfer(); chosen.items.add(new File([{:?}], 'file'));
                    document.querySelector('dialog [name={field}]').files = chosen.files; true }}",
                company.shell(&format!("cat {file}"))
            ));
        }
        click(&mut browser, "dialog[open]", "Install");
        browser.wait_text(&[outcome]);
    }

    click(&mut browser, "main", "Remove…");
    click(&mut browser, "dialog[open]", "Remove");
    browser.wait_text(&["the cluster's own certificates"]);
    assert_same_origin(&browser, &cluster, 1);
}

/// The VM runs on the only host, so nothing protects it. An operator sees its screen, and a viewer does not.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_summary_of_a_vm_fits_the_window_and_shows_its_screen_only_to_operators() {
    let cluster = Cluster::start(1);
    cluster.run(1, "vm create web --disk 1M --memory 64M");
    cluster.run(1, "vm start web");
    cluster.wait_vm_runs("web", None);

    let mut browser = Browser::start();
    browser.emulate_screen(1280, 800, false);
    let visit = |browser: &mut Browser, role: &str| {
        browser.open(&link(&cluster, 1, role));
        browser.wait_text(&["1 host up", role]);
        browser.open(&format!("https://{}:7402/vms/web", cluster.address(1)));
        browser.wait_text(&["Addresses", "of 64 MiB", "not protected", "without policy"]);
    };

    visit(&mut browser, "viewer");
    assert_eq!(browser.evaluate("fetch('/v1/vms/web/thumbnail').then((answer) => answer.status)"), 403);
    assert_eq!(browser.evaluate("document.querySelectorAll('.screen, header.page button').length"), 0);

    visit(&mut browser, "operator");
    let is_drawn = "document.querySelector('.screen img')?.decode().then(() => true, () => false)";
    until("the picture is drawn", LIMIT, || browser.evaluate(is_drawn) == true);
    assert_eq!(browser.evaluate("document.querySelector('.screen img').naturalWidth <= 480"), true);
    assert_eq!(
        browser.evaluate("document.querySelector('.cards').getBoundingClientRect().bottom < 800"),
        true
    );
    assert!(cluster.events("screen-opened").is_empty(), "a look at the page is no session");
    assert!(
        !cluster.run(1, "events --last 1000").contains("thumbnail was answered"),
        "pictures would fill the log"
    );

    click(&mut browser, "header.page", "Power");
    let dangerous =
        "[...document.querySelectorAll('[role=menu] hr ~ button')].map((it) => it.innerText).join()";
    until("the dangerous actions are apart", LIMIT, || browser.evaluate(dangerous) == "Reset…,Stop…");
    assert_same_origin(&browser, &cluster, 1);
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_shows_the_network_check() {
    let cluster = Cluster::start(1);
    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "viewer"));
    wait_for_calm(&mut browser);
    browser.open(&format!("https://{}:7402/networks", cluster.address(1)));
    browser.wait_text(&["Network check", "Storage network", "untested"]);
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_installs_a_vm_changes_hardware_and_renames_a_host() {
    let cluster = Cluster::start(1);
    let image = cluster.folder().join("blank.img");
    std::fs::write(&image, vec![1; 1 << 20]).expect("the folder can be written");
    cluster.run(1, &format!("image add base {}", image.display()));
    cluster.run(1, "vm create base web --memory 256M");

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    browser.wait_text(&["1 host up"]);

    install_vm_from_uploaded_iso(&mut browser, &cluster);
    change_hardware(&mut browser, &cluster);

    choose(&mut browser, "Edit", "Tags and note…");
    submit(&mut browser, "field('tags').value = 'prod, shop'; field('note').value = 'Ask Ada'", "Save");
    browser.wait_text(&["prod, shop", "Ask Ada"]);

    choose(&mut browser, "Edit", "Rename…");
    submit(&mut browser, "field('name').value = 'www'", "Rename");
    browser.wait_text(&["Ask Ada", "www"]);
    assert_eq!(cluster.vm("www")["tags"], serde_json::json!(["prod", "shop"]));

    refuse_outdated_form(&mut browser, &cluster);
    delete_vm_whose_name_has_moved(&mut browser, &cluster);

    browser.open(&format!("https://{}:7402/settings?tab=joins", cluster.address(1)));
    browser.wait_text(&["Add host"]);
    assert_eq!(browser.evaluate("document.querySelectorAll('main .tools button').length"), 1);

    browser.open(&format!("https://{}:7402/hosts/1", cluster.address(1)));
    choose(&mut browser, "Edit", "Rename…");
    submit(&mut browser, "field('name').value = 'kvm7'", "Rename");
    browser.wait_text(&["kvm7", concat!("Holdfast ", env!("CARGO_PKG_VERSION"))]);
    assert_same_origin(&browser, &cluster, 1);
}

/// A colleague changes the note of `www` while the form for it is open.
fn refuse_outdated_form(browser: &mut Browser, cluster: &Cluster) {
    choose(browser, "Edit", "Tags and note…");
    enter(browser, "dialog [name=note]", "mine");
    cluster.run(1, "vm set www --note theirs");
    click(browser, "dialog[open]", "Save");
    browser.wait_text(&["www has changed since you opened this form"]);
    assert_eq!(cluster.vm("www")["note"], "theirs");
    click(browser, "dialog[open]", "Cancel");
}

/// A colleague gives the name `www` to the VM `erp` while the dialog that deletes `www` permanently is open. The window of
/// the screen of `erp` must then follow that VM to its new name.
fn delete_vm_whose_name_has_moved(browser: &mut Browser, cluster: &Cluster) {
    let kept = cluster.vm("erp")["id"].clone();
    open_tab(browser, "hardware");
    choose(browser, "More", "Delete…");
    browser.wait_text(&["Delete permanently"]);
    browser.evaluate("document.querySelector('dialog [name=now]').click()");
    browser.wait_text(&["Type www to confirm"]);
    enter(browser, "#typed", "www");

    cluster.run(1, "vm rename www old");
    cluster.run(1, "vm rename erp www");
    browser.wait_text(&["setup-1"]);
    click(browser, "dialog[open]", "Delete");
    browser.wait_text(&["is deleted permanently"]);
    let vms = cluster.json(1, &["vm", "ls"]);
    assert!(vms[0]["id"] == kept && vms[1].is_null(), "{vms}");

    browser.open(&format!("https://{}:7402/vms/www/screen", cluster.address(1)));
    browser.wait_text(&["www is stopped"]);
    cluster.run(1, "vm rename www erp");
    browser.wait_text(&["erp is stopped"]);
    check_keyboard_layouts(browser);
}

/// Checks the keys for some characters that layouts place differently, and the form of the open screen.
fn check_keyboard_layouts(browser: &mut Browser) {
    for (layout, text, keys) in [
        ("English (US)", "y@", "KeyY ShiftLeft+Digit2"),
        ("English (UK)", "@#|", "ShiftLeft+Quote Backslash ShiftLeft+IntlBackslash"),
        ("German", "yZ@^é", "KeyZ ShiftLeft+KeyY AltRight+KeyQ Backquote Space Equal KeyE"),
        ("French (Linux)", "a1~ê", "KeyQ ShiftLeft+Digit1 ShiftLeft+Backquote BracketLeft KeyE"),
        ("French (Windows)", "@~", "AltRight+Digit0 AltRight+Digit2 Space"),
        ("Spanish (Linux)", "ñ[Ü", "Semicolon AltRight+BracketLeft ShiftLeft+Quote ShiftLeft+KeyU"),
        ("Swiss German", "ü|~", "BracketLeft AltRight+Digit7 AltRight+Equal Space"),
    ] {
        let script = format!(
            "import(new URL('machine/keyboard.js', document.querySelector('script[src]').src)).then((it) =>
                it.strokesFor({text:?}, {layout:?}).map(({{ key, held }}) => (held ? `${{held[1]}}+` : '') + key[1]).join(' '))"
        );
        assert_eq!(browser.evaluate(&script), keys, "{layout}");
    }

    click(browser, "header", "Type text…");
    enter(browser, "[name=layout]", "German");
    browser.evaluate("document.body.replaceChildren(), location.reload()");
    browser.wait_text(&["erp is stopped"]);
    click(browser, "header", "Type text…");
    enter(browser, "[name=text]", "añb");
    click(browser, "form", "Type it");
    browser.wait_text(&["The layout German cannot type “ñ”"]);
}

const HAS_FORM: &str = "!!document.querySelector('dialog[open] [name]')";

/// Fills in the open dialog with `script`, in which `field(name)` finds an input.
fn fill_in(browser: &mut Browser, script: &str) {
    until("the dialog opens", LIMIT, || browser.evaluate(HAS_FORM) == true);
    browser.evaluate(&format!(
        "{{ const field = (name) => document.querySelector(`dialog [name=${{name}}]`); {script}; true }}"
    ));
}

/// Fills in the open dialog with `script`, and clicks the button `verb`.
fn submit(browser: &mut Browser, script: &str, verb: &str) {
    fill_in(browser, script);
    click(browser, "dialog[open]", verb);
    until("the dialog closes", LIMIT, || browser.evaluate(HAS_FORM) == false);
}

/// Uploads an ISO and creates a Windows VM from it in the console, then checks that the VM has the dialog's choices. The
/// file has only the signature of an ISO, `CD001` after the first 32 KiB.
fn install_vm_from_uploaded_iso(browser: &mut Browser, cluster: &Cluster) {
    browser.open(&format!("https://{}:7402/images", cluster.address(1)));
    click(browser, "main", "Upload image…");
    let choose = "const chosen = new DataTransfer();
        chosen.items.add(new File([new Uint8Array(0x8000), '\\x01CD001\\x01', new Uint8Array(2 << 20)], 'Setup 1.iso'));
        field('source').files = chosen.files";
    submit(browser, choose, "Upload");
    until("the ISO is ready", LIMIT, || {
        let text = browser.text();
        text.contains("Setup 1.iso") && text.matches("ready").count() == 2
    });

    browser.evaluate("document.querySelector('nav a[href=\"/vms\"]').click()");
    click(browser, "main", "New VM…");
    browser.wait_text(&["Install from an ISO", "Start from an image"]);
    browser.evaluate("document.querySelector('dialog [value=windows]').click()");
    click(browser, "dialog[open]", "Next");
    browser.wait_text(&["Drivers"]);
    let fill = "field('name').value = 'erp'; field('size').value = '64M'; field('memory').value = '256M';
        field('second_cdrom').value = 'setup-1'; field('freeze').click();
        field('tags').value = 'a, b'; field('stopped').click()";
    fill_in(browser, fill);
    click(browser, "dialog[open]", "Review");
    browser.wait_text(&["ISO setup-1", "UEFI, Secure Boot, TPM"]);
    submit(browser, "", "Create");

    let vm = cluster.json(1, &["vm", "show", "erp"]);
    assert_eq!(
        serde_json::json!([vm["image"], vm["cdroms"], vm["windows"], vm["tags"]]),
        serde_json::json!([null, ["setup-1", "setup-1"], true, ["a", "b"]])
    );
    assert_eq!(
        serde_json::json!([vm["uefi"], vm["secure_boot"], vm["tpm"], vm["freeze"], vm["disks"][0]["bus"]]),
        serde_json::json!([true, true, true, false, "sata"])
    );

    open_tab(browser, "hardware");
    browser.wait_text(&["Secure Boot", "TPM", "Freeze for backups"]);
    browser.open(&format!("https://{}:7402/images/setup-1", cluster.address(1)));
    browser.wait_text(&["Setup 1.iso", "erp"]);
}

/// Changes the firmware, CD-ROM, boot order, disk bus and adapter model of the VM `web`. Then changes its CPUs and its
/// disk's size in place, which must leave the other settings alone.
fn change_hardware(browser: &mut Browser, cluster: &Cluster) {
    browser.open(&format!("https://{}:7402/vms/web?tab=hardware", cluster.address(1)));
    choose(browser, "Edit", "Change…");
    submit(
        browser,
        "field('uefi').click(); field('memory').value = '256M';
         field('cdrom').value = 'base'; field('boot').value = 'cdrom,disk'",
        "Change",
    );

    // Each form opens before the watch stream has brought the last change, and must not conflict with it.
    for (device, field, value) in [("disk web", "bus", "sata"), ("interface", "model", "e1000e")] {
        let button = format!("document.querySelector('button[aria-label^=\"Change {device}\"]:enabled')");
        until("the button is clicked", LIMIT, || {
            browser.evaluate(&format!("{button}?.click(), !!{button}")) == true
        });
        submit(browser, &format!("field('{field}').value = '{value}'"), "Change");
    }

    click_on(browser, "[data-setting=CPUs]:enabled");
    submit(browser, "field('cpus').value = '2'", "Change");
    click_on(browser, "[data-setting='size of web']:enabled");
    submit(browser, "field('size').value = '48M'", "Resize");
    browser.wait_text(&["48 MiB"]);
    open_tab(browser, "summary");
    browser.wait_text(&["2 CPUs", "No picture: the VM is stopped", "without policy"]);

    let vm = cluster.json(1, &["vm", "show", "web"]);
    let hardware = serde_json::json!([
        vm["uefi"],
        vm["cdroms"],
        vm["boot"],
        vm["disks"][0]["bus"],
        vm["interfaces"][0]["model"]
    ]);
    assert_eq!(hardware, serde_json::json!([true, ["base"], ["cdrom", "disk"], "sata", "e1000e"]));
}

/// The password of the target `offsite` stays unconfirmed until the dialog's `Confirm` is pressed. Lowering that target's
/// retention needs a typed confirmation, and must leave the policy of `nas` alone.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_loses_neither_a_backup_password_nor_a_retention() {
    let cluster = Cluster::start(1);
    let mut password = String::new();
    for (name, rule) in [("nas", "--keep 3"), ("offsite", "--keep-monthly 12")] {
        let folder = cluster.folder().join(name);
        let added = cluster.json(1, &["backup", "target", "add", &folder.to_string_lossy(), "--name", name]);
        password = added["password"].as_str().expect("a password").into();
        cluster.run(
            1,
            &format!("backup policy add {name} --volumes {VOLUME} --target {name} --every 300d {rule}"),
        );
    }
    cluster.run(1, "backup target password nas --stored");

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    browser.wait_text(&["password of backup target offsite"]);
    browser.open(&format!("https://{}:7402/backups?tab=targets", cluster.address(1)));
    browser.wait_text(&["password not stored yet"]);

    for button in ["Later", "Confirm"] {
        click(&mut browser, "main", "Store password…");
        browser.wait_text(&[&password]);
        browser.evaluate("document.querySelector('dialog [name=stored]').click()");
        click(&mut browser, "dialog[open]", button);
        until("the dialog closes", LIMIT, || browser.evaluate("!document.querySelector('dialog')") == true);
        let unconfirmed = &cluster.json(1, &["backup", "target", "ls"])[1]["password_unconfirmed"];
        assert_eq!(*unconfirmed, button == "Later");
    }

    browser.open(&format!("https://{}:7402/volumes/{VOLUME}?tab=backups", cluster.address(1)));
    browser.wait_text(&["keeping 12 monthly"]);
    click(&mut browser, "main", "Change policy offsite…");
    browser.wait_text(&["Keep monthly"]);

    let field = |name: &str| format!("document.querySelector('dialog [name={name}]')");
    let fill = |name: &str, value: &str| {
        format!(
            "{0}.value = '{value}'; {0}.dispatchEvent(new Event('change', {{bubbles: true}}))",
            field(name)
        )
    };

    let values = format!("[{}.value, {}.value].join()", field("keep"), field("keep_monthly"));
    until("the form has the values of offsite", LIMIT, || browser.evaluate(&values) == ",12");
    browser.evaluate(&fill("keep_monthly", "6"));
    click(&mut browser, "dialog[open]", "Save");
    browser.wait_text(&["6 instead of 12 monthly"]);
    assert!(cluster.run(1, "backup policy ls").contains("keeping 12 monthly"));

    assert_eq!(browser.evaluate("document.querySelector('dialog button.danger').disabled"), true);
    let name = browser.evaluate(
        "document.querySelector('#typed').focus(), document.querySelector('[for=typed] b').innerText",
    );
    browser.write(name.as_str().expect("the dialog asks for a name"));
    click(&mut browser, "dialog[open]", "Save");
    browser.wait_text(&["keeping 3 latest", "keeping 6 monthly"]);

    click(&mut browser, "main", "Add backup policy…");
    browser.wait_text(&["Keep monthly"]);
    browser.evaluate(&fill("name", "extra"));
    browser.evaluate(&fill("keep", "2"));
    click(&mut browser, "dialog[open]", "Save");
    browser.wait_text(&["Change policy extra"]);

    assert!(!cluster.run(1, "backup policy ls").contains("all VMs"));

    // This dialog has the volume's ID in its body.
    click(&mut browser, "main", "Back up now…");
    until("the dialog opens", LIMIT, || {
        browser.evaluate("!!document.querySelector('dialog[open] [name]')") == true
    });
    // The request is refused while a policy's backup of the volume runs.
    let press = "[...document.querySelectorAll('dialog[open] button')].find((it) => it.innerText == 'Back up')?.click(),
        !document.querySelector('dialog[open]')";
    until("the backup begins", LIMIT, || browser.evaluate(press) == true);
    assert_same_origin(&browser, &cluster, 1);
}

/// Sets the value of a field, as typing or choosing does.
pub(crate) fn enter(browser: &mut Browser, selector: &str, value: &str) {
    let script = format!(
        "[...document.querySelectorAll({selector:?})].map((field) => {{ field.value = {value:?};
            for (const kind of ['input', 'change']) field.dispatchEvent(new Event(kind, {{bubbles: true}})) }}).length"
    );
    until(&format!("{selector} is set"), LIMIT, || browser.evaluate(&script) == 1);
}

/// A share has three ESXi VMs. `SRV-ERP` is refused until its network is mapped, `Busy` has the lock file of a running VM,
/// and `Spare` is deselected. So only the first is imported, under the name `erp` and without its second adapter.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_console_imports_the_chosen_vms_with_their_new_names_and_networks() {
    let mut cluster = Cluster::start(1);
    let share = cluster.folder().join("share");
    for (number, name) in (1..).zip(["SRV-ERP", "Busy", "Spare"]) {
        holdfast_tests::esxi::write_vm(&share.join(name), name, number, 1);
    }

    let vmx = share.join("SRV-ERP/vm.vmx");
    let adapter = "ethernet0.present = \"TRUE\"\nethernet0.networkName = \"VM Network\"\n";
    std::fs::write(&vmx, std::fs::read_to_string(&vmx).unwrap() + adapter + &adapter.replace("t0", "t1"))
        .unwrap();
    std::fs::write(share.join("Busy/vm.vmx.lck"), "").unwrap();

    cluster.kill(1);
    cluster.readdress(1, cluster.address(1).into(), &format!("[paths]\nallowed = [{share:?}]\n"));
    cluster.start_host(1);
    cluster.wait_healthy();

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    browser.wait_text(&["host-1"]);
    browser.evaluate("document.querySelector('nav a[href=\"/vms\"]').click()");
    click(&mut browser, "main", "Import…");

    for (source, answer) in
        [("/etc", "a request over the network"), (&share.to_string_lossy(), "Import 1 VM")]
    {
        enter(&mut browser, "dialog [name=source]", source);
        click(&mut browser, "dialog[open]", "Continue");
        browser.wait_text(&[answer]);
    }
    browser.wait_text(&["1 ready, 2 refused", "is running", "no network corresponds"]);

    enter(&mut browser, "main select", "user");
    enter(&mut browser, "[aria-label='Name for SRV-ERP']", "erp");
    browser.evaluate("document.querySelector('[title^=Spare] input').click()");
    browser.evaluate("document.querySelector('input[name=\"SRV-ERP/vm.vmx/ethernet1\"]').click()");
    browser.wait_text(&["Check your changes", "Import 0 VMs"]);
    click(&mut browser, "main", "Check again");
    browser.wait_text(&["2 ready, 1 refused", "in about", "ethernet1 (VM Network), as requested"]);

    click(&mut browser, "main", "Import 1 VM");
    browser.wait_text(&["1 imported. Nothing was started"]);
    let vms = cluster.json(1, &["vm", "ls"]);
    assert!(
        vms[0]["name"] == "erp" && vms[0]["interfaces"][0]["network"] == "user" && vms[1].is_null(),
        "{vms}"
    );

    assert!(vms[0]["interfaces"][1].is_null(), "{vms}");

    let page = browser.evaluate("location.href");
    browser.open(page.as_str().expect("it is a URL"));
    browser.wait_text(&["1 imported", "SRV-ERP", "New import…"]);

    import_uploaded_ova(&mut browser, &cluster);
    browser.open(page.as_str().expect("it is a URL"));
    browser.wait_text(&["1 imported", "SRV-ERP"]);

    // A failed request leaves the table in place.
    cluster.kill(1);
    browser.wait_text(&["the host does not answer", "1 imported", "SRV-ERP"]);
    assert_same_origin(&browser, &cluster, 1);
}

/// The OVA lies in no allowed folder. Its one disk has 4 KiB of the letter y.
fn import_uploaded_ova(browser: &mut Browser, cluster: &Cluster) {
    let ovf = r#"<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1">
        <References><File id="f" href="disk.vmdk"/></References><DiskSection><Disk diskId="d" fileRef="f"/></DiskSection>
        <VirtualSystem id="Shop"><VirtualHardwareSection>
        <Item><ResourceType>4</ResourceType><VirtualQuantity>128</VirtualQuantity></Item>
        <Item><ResourceType>20</ResourceType><InstanceID>3</InstanceID></Item>
        <Item><ResourceType>17</ResourceType><Parent>3</Parent><HostResource>ovf:/disk/d</HostResource></Item>
        </VirtualHardwareSection></VirtualSystem></Envelope>"#;
    let folder = cluster.folder().display();
    std::fs::write(cluster.folder().join("shop.ovf"), ovf).unwrap();
    let pack = format!(
        "cd {folder}; printf %4096s | tr ' ' y >raw; qemu-img convert -f raw -O vmdk -o subformat=streamOptimized raw disk.vmdk
         tar c shop.ovf disk.vmdk | base64 -w0"
    );
    let ova = holdfast_tests::succeed("sh", &["-ec", &pack]);

    click(browser, "main", "New import…");
    browser.wait_text(&["Or upload an OVA"]);
    browser.evaluate(&format!(
        "{{ const chosen = new DataTransfer();
            chosen.items.add(new File([Uint8Array.from(atob('{ova}'), (it) => it.charCodeAt(0))], 'shop.ova'));
            document.querySelector('dialog [name=file]').files = chosen.files; true }}"
    ));
    click(browser, "dialog[open]", "Continue");
    click(browser, "main", "Import 1 VM");
    browser.wait_text(&["1 imported. Nothing was started", "shop.ova"]);

    let export = format!("nbd://{}/shop", cluster.address(1));
    holdfast_tests::succeed(
        "qemu-img",
        &["compare", "-f", "raw", "-F", "raw", &format!("{folder}/raw"), &export],
    );
}
