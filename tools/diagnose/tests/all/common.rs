//! Helpers that create a bundle in a directory and analyse it.

use std::path::Path;

use crate::synth::write;
use holdfast_diagnose::model::Report;
use holdfast_diagnose::report::{Lang, terminal};
use holdfast_diagnose::window::TimeArg;
use holdfast_diagnose::{Options, analyse};

/// Writes a file under `folder`, creating its parent directories.
pub fn put(folder: &Path, path: &str, content: impl AsRef<[u8]>) {
    let path = folder.join(path);
    std::fs::create_dir_all(path.parent().expect("a file in a folder")).expect("made");
    std::fs::write(path, content).expect("written");
}

/// Analyses a bundle with the default options.
pub fn read(bundle: &Path) -> Report {
    analyse(&[bundle.to_owned()], &Options::default(), &Default::default()).expect("the bundle is readable")
}

/// Analyses a bundle that consists of these files.
pub fn report<C: AsRef<[u8]>>(files: &[(&str, C)]) -> Report {
    let dir = tempfile::tempdir().expect("a folder");
    files.iter().for_each(|(path, content)| put(dir.path(), path, content));
    read(dir.path())
}

/// Analyses one syslog file.
pub fn syslog(content: impl AsRef<[u8]>) -> Report {
    report(&[("syslog", content)])
}

/// Analyses one log with the given options.
pub fn with_options(options: &Options, log: &str) -> Report {
    let dir = tempfile::tempdir().expect("a folder");
    put(dir.path(), "syslog", log);
    analyse(&[dir.path().to_owned()], options, &Default::default()).expect("the log is readable")
}

/// Analyses one log with `--at`.
pub fn at(time: &str, log: &str) -> Report {
    with_options(&Options { at: TimeArg::parse(time), ..Options::default() }, log)
}

/// Generates the logs of the incident scenario `name` and analyses them.
pub fn story_report(name: &str, seed: u64) -> Report {
    let dir = tempfile::tempdir().expect("a folder");
    write(name, seed, dir.path());
    read(dir.path())
}

/// Renders the first screen.
pub fn screen(report: &Report) -> String {
    terminal::render(report, Lang::En, false)
}

/// Returns a week of routine lines of `host`, with `lines` sorted in. Each of those begins with `DAY HH:MM:SS `.
pub fn week(host: &str, lines: &[&str]) -> String {
    let routine = (1..8).flat_map(|day| (0..24).map(move |hour| (day, hour))).flat_map(|(day, hour)| {
        [
            format!(
                "{day} {hour:02}:17:01 CRON[{}]: (root) CMD (run-parts /etc/cron.hourly)",
                100 * day + hour
            ),
            format!("{day} {hour:02}:40:09 mailer[70]: error: cannot reach relay {hour}"),
        ]
    });
    let mut all = Vec::from_iter(routine.chain(lines.iter().map(|line| (*line).to_owned())));
    all.sort_by(|a, b| a[..10].cmp(&b[..10]));
    all.iter()
        .map(|line| format!("2026-03-0{}T{}Z {host} {}\n", &line[..1], &line[2..10], &line[11..]))
        .collect()
}
