//! Helpers that create a bundle in a directory and analyse it.

use std::path::Path;

use holdfast_diagnose::model::Report;
use holdfast_diagnose::synth::{story, write};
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

/// Generates the logs of the incident scenario `name` and analyses them.
pub fn story_report(name: &str, seed: u64) -> Report {
    let dir = tempfile::tempdir().expect("a folder");
    write(story(name).expect("a known story"), seed, dir.path()).expect("a bundle");
    read(dir.path())
}
