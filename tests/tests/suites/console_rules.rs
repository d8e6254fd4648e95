//! Checks the web console's acceptance rules in a real browser, against real daemons with 1,000 volumes.
//! `./x test console` runs this with an optimised daemon and prints the result for each rule. Functional rules are
//! asserted. Speed and size are only recorded next to their goals.

use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::Signal;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{record_measurement, until};
use serde_json::Value;
use std::time::{Duration, Instant};

const PAGES: [&str; 25] = [
    "/",
    "/hosts",
    "/hosts/1",
    "/vms",
    "/vms/web",
    "/vms/web?tab=hardware",
    "/volumes",
    "/volumes/by-keyboard",
    "/images",
    "/images/tiny",
    "/networks",
    "/placement",
    "/backups",
    "/bin",
    "/alarms",
    "/tasks",
    "/events",
    "/settings",
    "/settings?tab=users",
    "/settings?tab=grants",
    "/settings?tab=providers",
    "/settings?tab=tokens",
    "/settings?tab=joins",
    "/settings?tab=credentials",
    "/settings?tab=account",
];
const SECOND: Duration = Duration::from_secs(1);
/// Duration over which the cost of an open page is measured.
const MEASURE_FOR: Duration = Duration::from_secs(30);

fn link(cluster: &Cluster, host: usize) -> String {
    cluster.json(host, &["web-console"])["url"].as_str().expect("a link has a URL").to_owned()
}

fn open(browser: &mut Browser, cluster: &Cluster, host: usize, path: &str) {
    browser.open(&format!("https://{}:7402{path}", cluster.address(host)));
    let is_live = "!!document.querySelector('.frame:not(.stale) main h1')";
    until(&format!("{path} is live"), LIMIT, || browser.evaluate(is_live) == true);
}

/// Waits until the overview shows a healthy cluster without urgent alarms. It says "All is well" only on an idle machine.
fn wait_for_calm(browser: &mut Browser) {
    let is_calm = "/^(All is well|No urgent alarms.*)\\s+All data is available[^,]/.test(document.querySelector('.verdict')?.innerText)";
    until("the overview is calm", LIMIT, || browser.evaluate(is_calm) == true);
}

/// Selects an entry in the command palette using only the keyboard.
fn choose(browser: &mut Browser, words: &str) {
    browser.press("k", true);
    until("the palette is open", LIMIT, || browser.evaluate("document.activeElement.role") == "combobox");
    browser.write(words);
    until("it is found", LIMIT, || {
        browser.evaluate("document.querySelectorAll('#found [aria-selected=true]').length") == 1
    });
    browser.press("Enter", false);
}

/// Presses the Tab key until the focus is on an element that matches the CSS selector.
fn tab_to(browser: &mut Browser, selector: &str) {
    until(&format!("the focus is on {selector}"), LIMIT, || {
        let is_there = browser.evaluate(&format!("document.activeElement.matches('{selector}')")) == true;
        if !is_there {
            browser.press("Tab", false);
        }
        is_there
    });
}

fn confirm(browser: &mut Browser) {
    tab_to(browser, "dialog footer button:last-child");
    browser.press("Enter", false);
}

/// Tabs to each named field, types its value, and submits the form.
fn fill_form(browser: &mut Browser, fields: &[(&str, &str)]) {
    for (name, text) in fields {
        tab_to(browser, &format!("[name={name}]"));
        browser.write(text);
    }
    browser.press("Enter", false);
}

/// Searches for `name` and returns the milliseconds until the list shows a single row.
fn search(browser: &mut Browser, name: &str) -> f64 {
    let script = format!(
        "(async () => {{
            const input = document.querySelector('input[type=search]');
            const began = performance.now();
            input.value = '{name}';
            input.dispatchEvent(new Event('input', {{bubbles: true}}));
            const rows = () => document.querySelectorAll('tbody tr:not(.gap)');
            while (rows().length !== 1) await new Promise(requestAnimationFrame);
            return performance.now() - began;
        }})()"
    );
    browser.evaluate(&script).as_f64().expect("it is found")
}

/// Returns the daemons' CPU time and the bytes received, per second, while the current page is open.
fn cost(browser: &mut Browser, cluster: &Cluster) -> (Duration, u64) {
    let cpu = cluster.usage().0.cpu;
    let received = browser.received();
    std::thread::sleep(MEASURE_FOR);
    let more = cluster.usage().0.cpu - cpu;
    let bytes = browser.received() - received;
    (more / MEASURE_FOR.as_secs() as u32, bytes / MEASURE_FOR.as_secs())
}

/// Returns the serious and critical violations that axe-core finds on the page.
fn accessibility_violations(browser: &mut Browser, axe: &str) -> Vec<Value> {
    browser.evaluate(&format!("{axe}; undefined"));
    let found = browser.evaluate(
        "axe.run(document, {resultTypes: ['violations']}).then(({violations}) => violations
            .filter(({impact}) => impact === 'serious' || impact === 'critical')
            .map(({id, nodes}) => `${id}: ${nodes[0].html}`))",
    );
    found.as_array().expect("a list").clone()
}

/// Checks the numbered design rules of the web console in a real browser, and prints a figure for each. `axe` is the
/// script of the accessibility checker axe-core. `here` is the host that serves the page at the end.
#[test]
#[ignore = "needs a browser and some minutes: ./x test console"]
fn the_console_keeps_its_rules() {
    let axe = std::env::var("HOLDFAST_AXE").expect("HOLDFAST_AXE names axe.min.js; ./x test console sets it");
    let axe = std::fs::read_to_string(axe).expect("axe-core is there");
    let mut cluster = Cluster::start(3);
    let mut browser = Browser::start();
    browser.emulate_screen(1280, 800, false);

    measure_first_view(&mut browser, &cluster);
    create_many_volumes(&mut browser, &cluster);
    check_long_list(&mut browser, &cluster);
    work_by_keyboard(&mut browser, &cluster);
    check_tasks_and_previews(&mut browser, &cluster);
    measure_open_page(&mut browser, &cluster);
    check_every_page(&mut browser, &cluster, &axe);
    let here = check_host_failures(&mut browser, &mut cluster);

    // Open seven more tabs. All must show data, although a browser opens at most six connections to a host.
    browser.evaluate("window.tabs = [...Array(7)].map(() => open('/volumes')); 0");
    let shown = "tabs.filter((tab) => tab?.document.body?.innerText.includes('many-0000')).length";
    until("seven more tabs live", LIMIT, || browser.evaluate(shown) == 7);
    println!("figure: rule 10, eight tabs live at the same time");

    let hosts: Vec<String> = (1..=3).map(|n| format!("://{}:7402/", cluster.address(n))).collect();
    let is_foreign = |url: &&String| {
        let is_from_cluster = hosts.iter().any(|host| url.contains(host));
        !is_from_cluster && !url.starts_with("data:") && *url != "about:blank"
    };
    let foreign: Vec<_> = browser.requested_urls().iter().filter(is_foreign).collect();
    assert_eq!(foreign, [] as [&String; 0], "rule 12: another server was asked");
    println!("figure: rule 12, {} requests, none to another server", browser.requested_urls().len());

    cluster.cli(here, &["admin-token", "rotate"]);
    browser.wait_text(&["Your session has ended", "Password"]);
    assert_eq!(accessibility_violations(&mut browser, &axe), [] as [Value; 0], "rule 9: the login form");
    println!("figure: a session that ended says so");
}

fn measure_first_view(browser: &mut Browser, cluster: &Cluster) {
    let first = link(cluster, 1);
    let began = Instant::now();
    browser.open(&first);
    wait_for_calm(browser);
    record_measurement("rule 11, first view", began.elapsed(), SECOND);

    // The other pages load right after the first view. The HTML page does not name their files.
    let first_view = browser.evaluate(
        "performance.getEntries()
            .filter(({name, transferSize}) => transferSize && (!name.includes('/ui/') || document.head.innerHTML.includes(new URL(name).pathname)))
            .reduce((sum, entry) => sum + entry.transferSize, 0)",
    );
    record_measurement("rule 11, kB of the first view", first_view.as_u64().expect("a number") / 1000, 100);
}

/// Creates the volumes `many-0000` to `many-0999` through the browser.
fn create_many_volumes(browser: &mut Browser, cluster: &Cluster) {
    let errors = browser.evaluate(
        "(async () => {
            let errors = '';
            const make = async (at) => {
                const body = JSON.stringify({name: `many-${String(at).padStart(4, '0')}`, size: 65536});
                const answer = await fetch('/v1/volumes', {method: 'POST', headers: {'Content-Type': 'application/json'}, body});
                if (!answer.ok) errors = (await answer.text()) + errors;
            };
            for (let at = 0; at < 1000; at += 20) await Promise.all([...Array(20)].map((_, nth) => make(at + nth)));
            return errors;
        })()",
    );
    assert_eq!(errors, "");
    cluster.wait_healthy();
}

/// Checks the list of volumes: how many rows it shows, its search, and its state after a reload.
fn check_long_list(browser: &mut Browser, cluster: &Cluster) {
    open(browser, cluster, 1, "/volumes");
    browser.wait_text(&["many-0000"]);
    let rows = "[...document.querySelectorAll('tbody tr:not(.gap)')].filter((row) => row.getBoundingClientRect().bottom <= innerHeight).length";
    let rows = browser.evaluate(rows).as_u64().expect("a number");
    assert!(rows >= 25, "rule 2: {rows} lines are to be seen on 1280 x 800");
    println!("figure: rule 2, lines on 1280 x 800: {rows} (25 at least)");

    let is_complete = "document.querySelector('main table').ariaRowCount > 1000";
    until("the list has all volumes", LIMIT, || browser.evaluate(is_complete) == true);
    browser.evaluate("scrollTo(0, document.documentElement.scrollHeight)");
    browser.wait_text(&["many-0999"]);
    browser.evaluate("scrollTo(0, 0)");
    browser.wait_text(&["many-0000"]);

    record_measurement(
        "rule 3, ms until a search in 1,000 volumes is answered",
        search(browser, "many-0777"),
        100.0,
    );

    let view = "location.search + [...document.querySelectorAll('tbody a')].map((link) => link.href)";
    let seen = browser.evaluate(view);
    browser.evaluate("window.isFirstPage = true; location.reload()");
    until("it is loaded anew", LIMIT, || browser.evaluate("window.isFirstPage").is_null());
    browser.wait_text(&["many-0777"]);
    assert_eq!(browser.evaluate(view), seen, "rule 5: a reload shows the same");
    println!("figure: rule 5, a reload shows the same search");
}

/// Creates a volume and a user, stops a VM and asks for a join command, all without a mouse.
fn work_by_keyboard(browser: &mut Browser, cluster: &Cluster) {
    choose(browser, "new volume");
    fill_form(browser, &[("name", "by-keyboard"), ("size", "1G")]);
    browser.wait_text(&["by-keyboard"]);
    cluster.cli(2, &["volume", "show", "by-keyboard"]);

    choose(browser, "add user");
    fill_form(browser, &[("name", "carol"), ("password", "walrus pencil orbit meadow")]);
    browser.wait_text(&["User carol is"]);

    cluster.add_image();
    cluster.run_vm("web", &[]);
    cluster.wait_vm_runs("web", None);
    open(browser, cluster, 1, "/vms");
    browser.wait_text(&["web", "running"]);
    choose(browser, "web: shut down");
    browser.wait_text(&["The guest of web shuts down"]);

    open(browser, cluster, 1, "/vms/web");
    browser.wait_text(&["running", "Image", "tiny"]);
    choose(browser, "web: stop");
    browser.wait_text(&["as in a power cut"]);
    confirm(browser);
    until("the machine is stopped", LIMIT, || cluster.vm("web")["state"] == "stopped");

    choose(browser, "add host");
    browser.wait_text(&["You get a command"]);
    confirm(browser);
    browser.wait_text(&["Run this on the new host", " | holdfast join - "]);
}

fn check_tasks_and_previews(browser: &mut Browser, cluster: &Cluster) {
    // A task started by another client is visible after loading the page.
    cluster.cli(2, &["volume", "check", "by-keyboard"]);
    open(browser, cluster, 1, "/tasks");
    browser.wait_text(&["by-keyboard"]);
    println!("figure: rule 6, a task of the command line is on the page");

    choose(browser, "host-2: begin maintenance");
    browser.wait_text(&["No VMs run on this host"]);
    println!("figure: rule 7, it says what would happen before it asks");
}

/// Measures the processor time and the traffic that an open list of volumes costs.
fn measure_open_page(browser: &mut Browser, cluster: &Cluster) {
    open(browser, cluster, 1, "/volumes");
    browser.wait_text(&["many-0000"]);
    let (with, bytes) = cost(browser, cluster);
    browser.open("about:blank");
    let (without, _) = cost(browser, cluster);
    record_measurement(
        "rule 10, processor time a second for an open page on 1,000 volumes",
        with.saturating_sub(without),
        SECOND / 50,
    );
    println!("      (all three daemons: {with:.1?} with it, {without:.1?} without)");
    record_measurement("rule 10, bytes a second for it", bytes, 20_000);
}

/// Checks that every page is accessible in both colour schemes, and fits on a phone.
fn check_every_page(browser: &mut Browser, cluster: &Cluster, axe: &str) {
    for is_dark in [false, true] {
        for page in PAGES {
            browser.emulate_screen(1280, 800, is_dark);
            open(browser, cluster, 1, page);
            assert_eq!(
                accessibility_violations(browser, axe),
                [] as [Value; 0],
                "rule 9: {page}, dark: {is_dark}"
            );
        }
    }
    println!(
        "figure: rules 8 and 9, axe-core finds nothing serious on {} pages, light and dark",
        PAGES.len()
    );

    for page in PAGES {
        browser.emulate_screen(360, 740, false);
        open(browser, cluster, 1, page);
        let width = browser.evaluate("document.documentElement.scrollWidth");
        assert_eq!(width, 360, "rule 11: {page} is wider than a phone");
    }
    println!("figure: rule 11, no page is wider than 360 px");
}

/// Kills the leader, pauses a second host, and brings both back. Returns the host that serves the page.
fn check_host_failures(browser: &mut Browser, cluster: &mut Cluster) -> usize {
    // The page keeps working when the leader dies.
    browser.emulate_screen(1280, 800, false);
    let leader = cluster.leader();
    let here = leader % 3 + 1;
    browser.open(&link(cluster, here));
    wait_for_calm(browser);
    browser.evaluate("window.isFirstPage = true");

    let began = Instant::now();
    cluster.kill(leader);
    let name = format!("host-{leader}");
    browser.wait_text(&["needs attention now", &name, "bring the host back"]);
    record_measurement(
        "rule 1, until the page says which host died, and what to do",
        began.elapsed(),
        SECOND * 5,
    );

    // Wait until the dead host has raised an alarm, which makes the Acknowledge button appear.
    browser.wait_text(&["Acknowledge"]);
    choose(browser, "does not answer mute");
    fill_form(browser, &[("reason", "it is being looked at")]);
    until("it is muted", LIMIT, || cluster.json(here, &["alarm", "ls"])[0]["muted_until_ms"].is_u64());
    println!("figure: rule 4, a volume was made, a machine stopped and an alarm muted without a mouse");

    // Without a majority, the page keeps working and reports the lost quorum.
    let third = (1 + 2 + 3) - leader - here;
    cluster.signal(third, Signal::Stop);
    let began = Instant::now();
    browser.wait_text(&["The control plane has no majority"]);
    record_measurement("rule 12, until it says that there is no majority", began.elapsed(), SECOND * 5);

    cluster.signal(third, Signal::Cont);
    cluster.start_host(leader);
    cluster.wait_healthy();
    wait_for_calm(browser);
    assert_eq!(browser.evaluate("window.isFirstPage"), true, "it was never loaded anew");
    here
}
