//! The `diagnose` and `collect` commands. Their options are defined in `holdfast-grammar`, which `holdfast`
//! also uses.
//!
//! The exit code is 0 if a cause was found, 1 if the result is inconclusive, and 2 if the input is unusable.
//! Errors are printed as one line on standard error. A closed output pipe is not an error.

mod rules;

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::ArgMatches;
use holdfast_evidence::read::Progress;
use holdfast_grammar::{CONNECT_OPTIONS, PROGRAM, collect_command, diagnose_command, forwarded_command};
use indicatif::ProgressStyle;

use crate::collect::{Limit, Sources};
use crate::model::{Report, Verdict};
use crate::report::{Lang, chinese, html, pack, terminal};
use crate::window::TimeArg;
use crate::{Options, analyse, collect, conclusion};

/// Runs `diagnose`, with `collect` as an additional subcommand. If the program name in `args` is `holdfast`,
/// the main binary has forwarded its own command line. `args` is then parsed as `holdfast diagnose ...` or
/// `holdfast collect ...`.
pub fn main_with(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut args = args.into_iter().peekable();
    if args.peek().is_some_and(|name| name == "holdfast") {
        return run(&forwarded_command().get_matches_from(args));
    }
    run(&diagnose_command().name(PROGRAM).subcommand(collect_command()).get_matches_from(args))
}

fn run(matches: &ArgMatches) -> ExitCode {
    match matches.subcommand() {
        Some(("diagnose", sub)) => run_diagnose(sub),
        Some(("collect", sub)) => run_collect(sub),
        _ => run_diagnose(matches),
    }
}

const UNUSABLE: u8 = 2;

fn fail(message: &str) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "holdfast: {message}");
    ExitCode::from(UNUSABLE)
}

fn print(text: &str) {
    // The reader may close the pipe early (`| head`); ignore the error.
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
}

fn refuse_connect_options(matches: &ArgMatches, options: &[(&str, &str)]) -> Result<(), String> {
    match holdfast_grammar::given_option(matches, options) {
        Some(long) => {
            Err(format!("--{long} is for commands that ask a daemon; this one reads logs and asks none"))
        }
        None => Ok(()),
    }
}

fn guard_state() -> Option<PathBuf> {
    std::env::var_os(holdfast_grammar::guard::STATE_VARIABLE).map(PathBuf::from)
}

/// Runs `collect`: checks the options, and writes this host's logs as a bundle to a file or to standard output.
fn run_collect(matches: &ArgMatches) -> ExitCode {
    // The first of these options is `--dir`, which `collect` defines for itself.
    if let Err(e) = refuse_connect_options(matches, &CONNECT_OPTIONS[1..]) {
        return fail(&e);
    }
    let (Some(out), Some(root)) = (matches.get_one::<PathBuf>("output"), matches.get_one::<PathBuf>("root"))
    else {
        return fail("collect needs -o FILE");
    };

    let data = matches.get_one::<PathBuf>("dir").map(PathBuf::as_path);
    for (option, folder, hint) in [
        ("--root", Some(root.as_path()), "it is the root of the tree to read"),
        ("--dir", data, "it is the folder that `holdfast host run --dir` got"),
    ] {
        // Fail early. Otherwise a missing directory would only be noticed when the bundle is analysed.
        if let Some(folder) = folder
            && let Err(e) = std::fs::read_dir(folder)
        {
            return fail(&format!("cannot read {option} {}: {e}; {hint}", folder.display()));
        }
    }

    let at = match time_argument(matches, "at") {
        Ok(Some(TimeArg::OfDay(_))) => return fail("collect needs a date in --at, such as 2016-01-07T18:14"),
        Ok(at) => at.and_then(TimeArg::date),
        Err(e) => return fail(&e),
    };
    let limit = matches.get_one::<u64>("max_kib").map(|kib| Limit::new(kib << 10, at));
    let guard = guard_state().filter(|_| root == Path::new("/"));
    let sources = Sources { root, data, guard: guard.as_deref() };

    if out == Path::new("-") {
        let written = collect::write_bundle(sources, limit, std::io::stdout().lock(), out);
        return written
            .map_or_else(|e| fail(&format!("cannot write the bundle: {e}")), |_| ExitCode::SUCCESS);
    }

    match collect::collect(sources, limit, out) {
        Ok(done) => {
            print(&format!(
                "{}: {} files, {} bytes before compression\n",
                out.display(),
                done.taken,
                done.bytes
            ));
            for (word, lines) in [("not read", &done.refused), ("left out", &done.left_out)] {
                lines.iter().for_each(|line| print(&format!("{word}: {line}\n")));
            }
            ExitCode::SUCCESS
        }
        Err(e) => fail(&format!("cannot write {}: {e}", out.display())),
    }
}

fn run_diagnose(matches: &ArgMatches) -> ExitCode {
    match matches.subcommand() {
        Some(("rule", sub)) => rules::run(sub),
        _ => run_analysis(matches),
    }
}

fn time_argument(matches: &ArgMatches, name: &str) -> Result<Option<TimeArg>, String> {
    let Some(text) = matches.get_one::<String>(name) else { return Ok(None) };
    let refusal = || {
        format!("--{name} {text}: not a time such as 18:14, 2016-01-07T18:14 or 2016-01-07T18:14:00+08:00")
    };
    TimeArg::parse(text).map(Some).ok_or_else(refusal)
}

fn options(matches: &ArgMatches) -> Result<Options, String> {
    Ok(Options {
        at: time_argument(matches, "at")?,
        since: time_argument(matches, "since")?,
        until: time_argument(matches, "until")?,
        host: matches.get_one::<String>("host").cloned(),
        rules: matches.get_one::<PathBuf>("rules").cloned(),
        silent_hosts: matches.get_many::<String>("silent").into_iter().flatten().cloned().collect(),
        ..Options::default()
    })
}

fn run_analysis(matches: &ArgMatches) -> ExitCode {
    // With --cluster, `holdfast` has asked the hosts, and has added their bundles to the command line.
    let is_cluster = matches.get_flag("cluster");
    if let Err(e) = refuse_connect_options(matches, if is_cluster { &[] } else { &CONNECT_OPTIONS }) {
        return fail(&e);
    }
    let mut bundles: Vec<PathBuf> =
        matches.get_many::<PathBuf>("bundle").map(|b| b.cloned().collect()).unwrap_or_default();
    let live = match matches.get_flag("live").then(LiveBundle::new).transpose() {
        Ok(live) => live,
        Err(e) => return fail(&e),
    };
    if let Some(live) = &live {
        bundles.push(live.dir.join(LiveBundle::BUNDLE));
    }
    bundles.extend(matches.get_many::<PathBuf>("fetched").into_iter().flatten().cloned());
    if is_cluster && !matches.contains_id("fetched") {
        return fail("only `holdfast diagnose --cluster` can ask the hosts for their logs");
    } else if bundles.is_empty() {
        return fail("give a bundle (a folder, an archive or a log), --live or --cluster; see --help");
    }
    analyse_and_print(matches, &bundles)
}

/// A temporary bundle of this host's logs, for `--live`. The directory is private to the user and is removed
/// on drop.
struct LiveBundle {
    dir: PathBuf,
}

impl LiveBundle {
    const BUNDLE: &str = "live.tar.gz";

    fn new() -> Result<LiveBundle, String> {
        use std::os::unix::fs::DirBuilderExt;
        let failed = |e: std::io::Error| format!("cannot read this host: {e}");
        let folder = std::env::temp_dir().join(format!("holdfast-live-{}", std::process::id()));
        std::fs::DirBuilder::new().mode(0o700).create(&folder).map_err(failed)?;
        let live = LiveBundle { dir: folder };
        let guard = guard_state();
        let sources = Sources { guard: guard.as_deref(), ..Sources::below(Path::new("/")) };
        let done = collect::collect(sources, None, &live.dir.join(LiveBundle::BUNDLE)).map_err(failed)?;
        if let Some(first) = done.refused.iter().chain(&done.left_out).next() {
            let _ = writeln!(
                std::io::stderr(),
                "holdfast: {} things of this host could not be read or were left out, which the report names; the first: {first}",
                done.omission_count()
            );
        }
        Ok(live)
    }
}

impl Drop for LiveBundle {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_dir_all(&self.dir) {
            let _ = writeln!(std::io::stderr(), "holdfast: cannot remove {}: {e}", self.dir.display());
        }
    }
}

fn analyse_and_print(matches: &ArgMatches, bundles: &[PathBuf]) -> ExitCode {
    let options = match options(matches) {
        Ok(options) => options,
        Err(e) => return fail(&e),
    };
    let lang = if matches.get_one::<String>("lang").is_some_and(|l| l == "zh") { Lang::Zh } else { Lang::En };
    let mut report = match with_progress(|progress| analyse(bundles, &options, progress)) {
        Ok(report) => report,
        Err(e) => return fail(&e.to_string()),
    };
    if let Some(path) = matches.get_one::<PathBuf>("conclusion") {
        match conclusion::read(path) {
            Ok(conclusion) => conclusion::lead_with(&mut report, conclusion),
            Err(e) => return fail(&format!("cannot read the cluster's conclusion: {e}; ask `holdfast why`")),
        }
    }
    if let Err(e) = output(matches, &report, lang) {
        return fail(&e);
    }
    ExitCode::from(u8::from(report.summary.verdict != Verdict::CauseFound))
}

/// Prints or writes the report in the format that the options select. JSON is never translated.
fn output(matches: &ArgMatches, report: &Report, lang: Lang) -> Result<(), String> {
    let json = || serde_json::to_string_pretty(report).map(|t| t + "\n").map_err(|e| e.to_string());

    let mut report = std::borrow::Cow::Borrowed(report);
    if lang == Lang::Zh {
        chinese::translate(report.to_mut());
    }
    let report = &*report;
    let with_details = || terminal::render(report, lang, true);
    let first_screen = || terminal::render(report, lang, false);

    if let Some(path) = matches.get_one::<PathBuf>("output") {
        let bytes = match path.extension().and_then(|e| e.to_str()) {
            Some("html" | "htm") => html::render(report, lang).map_err(|e| e.to_string())?.into_bytes(),
            Some("pdf") => return Err("there is no PDF report; write an .html file and print it".into()),
            Some("json") => json()?.into_bytes(),
            _ => with_details().into_bytes(),
        };
        std::fs::write(path, bytes).map_err(|e| format!("cannot write {}: {e}", path.display()))?;
        print(&first_screen());
        print(&format!("\nreport: {}\n", path.display()));
    } else if matches.get_flag("pack") {
        print(&pack::render(report).map_err(|e| e.to_string())?);
    } else if matches.get_flag("json") {
        print(&json()?);
    } else {
        // On a terminal, print only the summary by default, because the details would scroll it off the
        // screen. Pipes and files can be searched, so they get the details too.
        let first_only = std::io::stdout().is_terminal() && !matches.get_flag("details");
        let is_brief = first_only || matches.get_flag("brief");
        print(&if is_brief { first_screen() } else { with_details() });
        if first_only {
            print(lang.pick(
                "\nevery fact with its lines: --details, or -o report.html\n",
                "\n全部事实及其日志行：--details 或 -o report.html\n",
            ));
        }
    }
    Ok(())
}

/// Runs `work`. Shows a progress bar if standard error is a terminal and the work is not finished almost
/// immediately.
fn with_progress<T>(work: impl FnOnce(&Progress) -> T) -> T {
    let progress = Progress::default();
    if !std::io::stderr().is_terminal() {
        return work(&progress);
    }

    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let shown = scope.spawn(|| {
            let bar = indicatif::ProgressBar::new(0);
            if let Ok(style) = ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}, {eta} left")
            {
                bar.set_style(style);
            }

            loop {
                std::thread::park_timeout(Duration::from_millis(150));
                if done.load(Ordering::Relaxed) {
                    break;
                }
                let total = progress.total.load(Ordering::Relaxed);
                if total > 0 {
                    bar.set_length(total);
                    bar.set_position(progress.done.load(Ordering::Relaxed));
                }
            }
            bar.finish_and_clear();
        });

        let result = work(&progress);
        done.store(true, Ordering::Relaxed);
        shown.thread().unpark();
        result
    })
}

#[cfg(test)]
mod tests {
    use holdfast_evidence::civil::MICROS;

    use super::*;

    #[test]
    fn options_of_commands_that_ask_a_host_are_refused() {
        for args in
            [["holdfast", "diagnose", "x", "--connect", "a"], ["holdfast", "--connect", "a", "diagnose", "x"]]
        {
            let matches = forwarded_command().get_matches_from(args);
            let sub = matches.subcommand_matches("diagnose").unwrap();
            assert!(
                refuse_connect_options(sub, &CONNECT_OPTIONS).is_err_and(|e| e.contains("--connect")),
                "{args:?}"
            );
        }
    }

    #[test]
    fn times_on_the_command_line_are_read_with_and_without_zone() {
        let matches = diagnose_command().get_matches_from([
            "diagnose",
            "x",
            "--since",
            "2016-01-07T18:13:11+08:00",
            "--until",
            "2016-01-07",
        ]);
        assert_eq!(time_argument(&matches, "since"), Ok(Some(TimeArg::Utc(1_452_161_591 * MICROS))));
        assert_eq!(time_argument(&matches, "until"), Ok(Some(TimeArg::Local(1_452_124_800 * MICROS))));
        let minutes = |n: i64| n * 60 * MICROS;
        assert_eq!(TimeArg::parse("8:14"), Some(TimeArg::OfDay(minutes(8 * 60 + 14))));
        assert_eq!(TimeArg::parse("1970-01-01 02:05+02:00"), Some(TimeArg::Utc(minutes(5))));
        for bad in ["25:00", "18:14Z", "2016-01-07T18:14:00 tomorrow", "2016-01-07T18:1é", ""] {
            assert_eq!(TimeArg::parse(bad), None, "{bad}");
        }
        let bad = diagnose_command().get_matches_from(["diagnose", "x", "--since", "yesterday"]);
        assert!(time_argument(&bad, "since").is_err());
    }
}
