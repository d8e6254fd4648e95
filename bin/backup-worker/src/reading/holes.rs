//! Finds the data in a sparse file without reading its holes, for which `guestfish` has no command.
//!
//! GNU tar in the appliance asks the file system, and begins its archive with the answer (GNU tar's manual, "PAX Format,
//! Version 1.0"). If that fails, the whole file counts as data, which only costs time.

use super::guestfish::{Fault, Guestfish};
use std::ops::Range;

const TAR_BLOCK_BYTES: usize = 512;
/// Maximum length of the list of ranges, which is enough for about 50,000.
const MAP_BYTES_MAX: usize = 1 << 20;

/// Returns the ascending ranges outside which a file has only zeros, if they are known. `path` must contain no link.
pub(super) fn data_ranges(
    fish: &mut Guestfish,
    path: &[u8],
    size: u64,
) -> Result<Option<Vec<Range<u64>>>, Fault> {
    let octal: String = path.iter().map(|byte| format!("\\{byte:03o}")).collect();
    // The `x` protects a newline at the end of the name. The appliance's reply cannot contain a zero byte.
    let script = format!(
        r#"f=$(printf "{octal}x"); tar -cShP --format=posix -f - /proc/self/fd/0 <"$root${{f%x}}" | head -c {MAP_BYTES_MAX} | tr "\000" _"#
    );
    Ok(Fault::optional(fish.ask("debug", &[b"sh", script.as_bytes()]))?
        .and_then(|archive| parse(&archive, size)))
}

fn parse(archive: &[u8], size: u64) -> Option<Vec<Range<u64>>> {
    let attributes = String::from_utf8_lossy(archive.get(TAR_BLOCK_BYTES..2 * TAR_BLOCK_BYTES)?);
    if !attributes.contains(&format!(" GNU.sparse.realsize={size}\n")) {
        return None;
    }
    let mut lines = archive.get(3 * TAR_BLOCK_BYTES..)?.split(|byte| *byte == b'\n');
    let mut number = || str::from_utf8(lines.next()?).ok()?.parse::<u64>().ok();
    let mut ranges = Vec::new();
    let mut end = 0;
    for _ in 0..number()? {
        let start = number().filter(|start| *start >= end)?;
        end = start.checked_add(number()?)?;
        ranges.push(start..end);
    }
    // A complete list reaches the end of the file, if necessary with an empty range.
    (end == size).then_some(ranges)
}
