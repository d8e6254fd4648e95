//! Replays the inputs of each fuzz target without libFuzzer: its seeds, the corpus that `./x fuzz` stored, and
//! the inputs that once found a bug.

use flate2::read::GzDecoder;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

/// Runs all inputs of a target. Fails if few of them achieve anything, which happens when a format has changed.
///
/// The inputs are the generated `seeds`, the packed corpus, and the stored regressions. `run` returns a count of what an
/// input has achieved, and more than a tenth of the seeds and of the stored inputs must achieve something.
fn replay(target: &str, run: fn(&[u8]) -> usize, seeds: Vec<Vec<u8>>) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let mut stored = Vec::new();
    let packed = File::open(dir.join(format!("{target}.tar.gz"))).unwrap();
    for entry in tar::Archive::new(GzDecoder::new(packed)).entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut input = Vec::new();
        entry.read_to_end(&mut input).unwrap();
        stored.push((entry.path().unwrap().display().to_string(), input));
    }

    for entry in fs::read_dir(dir.join("regressions")).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with(&format!("{target}-")) {
            stored.push((name, fs::read(entry.path()).unwrap()));
        }
    }

    let seeds = seeds.into_iter().enumerate().map(|(number, seed)| (number.to_string(), seed)).collect();
    for (kind, inputs) in [("seeds", seeds), ("stored inputs", stored)] {
        let achieves = |(name, input): &&(String, Vec<u8>)| match std::panic::catch_unwind(|| run(input)) {
            Ok(count) => count > 0,
            Err(_) => panic!("{name} of the {kind} fails"),
        };
        let achieving = inputs.iter().filter(achieves).count();
        let all = inputs.len();

        println!("{achieving} of {all} {kind} get past the first checks");
        assert!(achieving * 10 > all, "too few; update the seeds and run ./x fuzz {target}");
    }
}

#[test]
fn the_iscsi_corpus_finds_no_bug() {
    replay("iscsi", holdfast_fuzz::iscsi::run, holdfast_fuzz::iscsi::seeds());
}

#[test]
fn the_nbd_corpus_finds_no_bug() {
    replay("nbd", holdfast_fuzz::nbd::run, holdfast_fuzz::nbd::seeds());
}

#[test]
fn the_frames_corpus_finds_no_bug() {
    replay("frames", holdfast_fuzz::frames::run, holdfast_fuzz::frames::seeds());
}

#[test]
fn the_http_corpus_finds_no_bug() {
    replay("http", holdfast_fuzz::http::run, holdfast_fuzz::http::seeds());
}

#[test]
fn the_import_corpus_finds_no_bug() {
    replay("import", holdfast_fuzz::import::run, holdfast_fuzz::import::seeds());
}
