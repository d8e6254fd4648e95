//! Packs the files of the web console (`console/`) for `src/web.rs`. The files are checked in ready for
//! browsers, so the build does not need Node.js.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hasher};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Compresses the web console's files, and generates `console.rs`, which embeds them. A hash of all files becomes part of
/// their URLs, so that each build has its own.
fn main() -> io::Result<()> {
    let console = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../console");
    let out =
        PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("cargo says where to write"))?);

    let mut paths = Vec::new();
    for part in ["dist", "vendor", "style.css", "icon.svg"] {
        println!("cargo::rerun-if-changed={}", console.join(part).display());
        collect(&console, part.to_owned(), &mut paths)?;
    }
    println!("cargo::rerun-if-changed={}", console.join("index.html").display());
    paths.sort();

    // The page preloads the modules that `main.js` imports.
    let mut first_view = BTreeSet::new();
    collect_imports(&console.join("dist/main.js"), &mut first_view)?;

    let mut hasher = DefaultHasher::new();
    let mut files = String::new();
    let mut preload = String::new();
    for (number, path) in paths.iter().enumerate() {
        let Some(kind) = content_type(path) else { continue };
        let content = fs::read(console.join(path))?;
        hasher.write(path.as_bytes());
        hasher.write(&content);

        let mut packer = GzEncoder::new(Vec::new(), Compression::best());
        packer.write_all(&content)?;
        fs::write(out.join(format!("{number}.gz")), packer.finish()?)?;
        let packed = format!("include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{number}.gz\"))");
        let _ = writeln!(files, "    File {{ path: {path:?}, kind: {kind:?}, packed: {packed} }},");

        if first_view.contains(&console.join(path).canonicalize()?) {
            let _ = writeln!(preload, "<link rel=\"modulepreload\" href=\"{{base}}/{path}\">");
        }
    }

    let page = fs::read_to_string(console.join("index.html"))?;
    hasher.write(page.as_bytes());
    let build = format!("{:016x}", hasher.finish());
    let page = page.replace("{preload}", preload.trim_end()).replace("{base}", &format!("/ui/{build}"));

    let code = format!(
        "const BUILD: &str = {build:?};\nconst PAGE: &str = {page:?};\nstatic FILES: &[File] = &[\n{files}];\n"
    );
    fs::write(out.join("console.rs"), code)
}

/// Collects `script` and the console's scripts that it imports statically. The HTML page preloads them.
fn collect_imports(script: &Path, into: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    if !into.insert(script.canonicalize()?) {
        return Ok(());
    }
    // The TypeScript compiler writes each import on one line.
    let text = fs::read_to_string(script)?;
    let imports = text.lines().filter(|line| line.starts_with("import ") || line.starts_with("export {"));
    let mut own = imports.filter_map(|line| line.split('"').nth(1)).filter(|name| name.starts_with('.'));
    own.try_for_each(|name| collect_imports(&script.with_file_name(name), into))
}

/// Returns the content type, or `None` for files that are not served, such as licences.
fn content_type(path: &str) -> Option<&'static str> {
    Some(match path.rsplit_once('.')?.1 {
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    })
}

/// Collects the files at or below `path`. All paths are relative to `root`.
fn collect(root: &Path, path: String, into: &mut Vec<String>) -> io::Result<()> {
    if root.join(&path).is_file() {
        into.push(path);
        return Ok(());
    }
    for entry in fs::read_dir(root.join(&path))? {
        collect(root, format!("{path}/{}", entry?.file_name().to_string_lossy()), into)?;
    }
    Ok(())
}
