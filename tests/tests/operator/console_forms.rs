//! Tests the console's forms in a real browser: their size, their pickers, and the command lines that they show.

use crate::console::{assert_same_origin, click, enter, link};
use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::binary;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

/// Returns the value of `expression`, in which `it` is a module of the console.
fn with_module(browser: &mut Browser, module: &str, expression: &str) -> Value {
    browser.evaluate(&format!(
        "import(new URL('{module}', document.querySelector('script[src]').src)).then((it) => {expression})"
    ))
}

/// Runs a line as a user who pastes it into a shell. `folder` has the files that it reads.
fn paste(line: &str, folder: &Path, host_dir: &Path) -> Output {
    let script = format!("holdfast() {{ \"$PROGRAM\" --yes \"$@\"; }}; {line}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).current_dir(folder).env("PROGRAM", binary()).env("HOLDFAST_DIR", host_dir);
    shell.output().expect("the shell runs")
}

/// Returns the options that a pattern or a command has.
fn options(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.filter(|word| word.starts_with("--")).map(str::to_owned)
}

/// The directory `absent` has no daemon. A command that gets as far as looking for one has passed every check of its input.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn holdfast_accepts_every_command_that_a_form_can_show() {
    let cluster = Cluster::start(1);
    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "viewer"));
    browser.wait_text(&["host-1"]);

    let folder = cluster.folder();
    let absent = folder.join("absent");
    std::fs::write(folder.join("setup.iso"), "an upload").expect("the folder can be written");

    let mut used = BTreeSet::new();
    let mut faults = Vec::new();
    let examples = include_str!("console_commands.txt").lines();
    for example in examples.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (request, expected) = example.split_once(" => ").unwrap_or((example, ""));
        let parts: Vec<_> = request.splitn(3, ' ').collect();
        let call = format!("it.commandOf([{:?}, {:?}, {}])", parts[0], parts[1], parts.get(2).unwrap_or(&""));
        let command = with_module(&mut browser, "shared/command.js", &call);
        let line = command["line"].as_str().unwrap_or("none");
        let is_expected = if expected.is_empty() { line != "none" } else { line == expected };
        if !is_expected || line.contains("SECRET") {
            faults.push(format!("{example} gives {line}"));
        }

        let Some(pattern) = command["pattern"].as_str() else { continue };
        used.insert(pattern.to_owned());
        used.extend(options(line));
        for file in command["files"].as_array().expect("a list") {
            let name = file["file"].as_str().expect("a name");
            let content = match name {
                "user-data.txt" => "#cloud-config\n",
                "ssh-keys.txt" => {
                    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ada\n"
                }
                _ => "walrus-pencil-orbit\n",
            };
            std::fs::write(folder.join(name), content).expect("the folder can be written");
        }

        let output = paste(line, folder, &absent);
        let said = String::from_utf8_lossy(&output.stderr);
        if output.status.code() != Some(1) || !said.contains(&*absent.to_string_lossy()) {
            faults.push(format!("{line} fails with {said}"));
        }
    }

    let patterns = with_module(&mut browser, "shared/command-table.js", "Object.values(it.COMMANDS).flat()");
    for pattern in patterns.as_array().expect("a list").iter().filter_map(Value::as_str) {
        let untried = options(pattern).chain([pattern.to_owned()]).filter(|part| !used.contains(part));
        faults.extend(untried.map(|part| format!("no example uses {part}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Asserts that the open dialog and its buttons lie within the window, on a desktop and on a phone.
fn assert_fits(browser: &mut Browser) {
    let fits = "[...document.querySelectorAll('dialog[open], dialog footer button')].every((it) => {
            const box = it.getBoundingClientRect();
            return box.top >= 0 && box.left >= 0 && box.bottom <= innerHeight && box.right <= innerWidth;
        }) && [...document.querySelectorAll('dialog .body')].every((it) => it.scrollWidth <= it.clientWidth)";
    for (width, height) in [(360, 640), (1280, 800)] {
        browser.emulate_screen(width, height, false);
        until(&format!("the form fits into {width} pixels"), LIMIT, || browser.evaluate(fits) == true);
    }
}

/// Types into a picker, and takes its first choice with the keyboard.
fn pick(browser: &mut Browser, field: &str, typed: &str, name: &str) {
    browser.evaluate(&format!("document.querySelector('#field-{field}').focus()"));
    browser.write(typed);
    let first = "document.querySelector('dialog [aria-selected=true]')?.firstChild.textContent";
    until(&format!("{name} is offered"), LIMIT, || browser.evaluate(first) == name);
    browser.press("Enter", false);
}

/// Returns the command that the open form shows, once it contains `word`.
fn shown_command(browser: &mut Browser, word: &str) -> String {
    click(browser, "dialog[open]", "Command line");
    let shown = "document.querySelector('.command code')?.innerText ?? ''";
    until("the command appears", LIMIT, || {
        browser.evaluate(shown).as_str().is_some_and(|line| line.contains(word))
    });
    browser.evaluate(shown).as_str().expect("a text").to_owned()
}

/// The form creates `made` from a template, and its command creates `pasted`. The first attempt has an error in a folded field.
#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn a_form_and_its_command_create_the_same_vm_from_a_template() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.run(1, "vm create origin --disk 1M --memory 128M --tags production");
    cluster.run(1, "image add gold --from-vm origin");

    let mut browser = Browser::start();
    browser.open(&link(&cluster, 1, "admin"));
    browser.wait_text(&["host-1"]);
    browser.evaluate("document.querySelector('nav a[href=\"/vms\"]').click()");
    click(&mut browser, "main", "New VM…");
    browser.wait_text(&["Start from a template", "Install from an ISO", "Import from VMware"]);
    click(&mut browser, "dialog[open]", "Next");
    browser.wait_text(&["Start from the template gold"]);

    let user_data = "#cloud-config\npassword: SECRET\n";
    for (field, value) in [
        ("name", "made"),
        ("cpus", "2"),
        ("first_boot", "user-data"),
        ("user_data", user_data),
        ("ip", "nonsense"),
    ] {
        enter(&mut browser, &format!("dialog [name={field}]"), value);
    }
    pick(&mut browser, "tags", "web", "web");
    click(&mut browser, "dialog[open]", "Review");
    let is_at_field = "document.activeElement.matches('details[open] [name=ip][aria-invalid=true]')";
    until("the error unfolds its field", LIMIT, || browser.evaluate(is_at_field) == true);
    assert_fits(&mut browser);

    enter(&mut browser, "dialog [name=ip]", "");
    browser.evaluate("document.querySelector('dialog [name=stopped]').click()");
    click(&mut browser, "dialog[open]", "Review");
    browser.wait_text(&[
        "template gold",
        "2 CPUs, 128 MiB of memory",
        "runs your user-data",
        "stays stopped",
    ]);
    assert!(cluster.try_cli(1, &["vm", "show", "made"]).is_err(), "the summary creates nothing");

    let line = shown_command(&mut browser, "--user-data user-data.txt");
    assert!(!line.contains("SECRET"), "{line}");
    click(&mut browser, "dialog[open]", "Create");
    until("its page opens", LIMIT, || browser.evaluate("location.pathname") == "/vms/made");

    std::fs::write(cluster.folder().join("user-data.txt"), user_data).expect("the folder can be written");
    let output = paste(&line.replace("made", "pasted"), cluster.folder(), cluster.dir(1));
    assert!(output.status.success(), "{output:?}");
    until("the VM is complete", LIMIT, || cluster.vm("made")["state"] == "stopped");
    let [made, pasted] = ["made", "pasted"].map(|name| {
        let vm = cluster.vm(name);
        json!([vm["tags"], vm["cpus"], vm["memory"], vm["state"], vm["image"], vm["cloud_init"]])
    });
    assert_eq!(made, pasted);
    assert_eq!(made[0], json!(["web"]));

    pick_vms_of_a_rule(&mut browser, &cluster);
    assert_same_origin(&browser, &cluster, 1);
}

/// Picks two VMs by parts of their names. A name that is not in the list is refused at its field.
fn pick_vms_of_a_rule(browser: &mut Browser, cluster: &Cluster) {
    browser.open(&format!("https://{}:7402/placement", cluster.address(1)));
    click(browser, "main", "New placement rule…");
    enter(browser, "dialog [name=name]", "shop");
    browser.evaluate("document.querySelector('dialog [value=together]').click()");
    pick(browser, "vms", "rig", "origin");
    pick(browser, "vms", "ast", "pasted");

    enter(browser, "#field-vms", "nobody");
    click(browser, "dialog[open]", "Create");
    browser.wait_text(&["“nobody” is not in the list"]);
    enter(browser, "#field-vms", "");
    assert_eq!(shown_command(browser, "rule"), "holdfast rule add shop --together origin,pasted");

    click(browser, "dialog[open]", "Create");
    until("the dialog closes", LIMIT, || browser.evaluate("!document.querySelector('dialog')") == true);
    assert_eq!(cluster.json(1, &["rule", "ls"])[0]["vms"], json!(["origin", "pasted"]));
}
