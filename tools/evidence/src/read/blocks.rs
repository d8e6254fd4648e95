//! Splits a stream into blocks of whole lines.
//!
//! Only one buffer is allocated. A line longer than the buffer is truncated, and its remainder is skipped. A
//! crash can leave a run of NULs that fills the buffer; that block then ends in a NUL. Every other block
//! except the last ends in a newline. Offsets and line numbers count from the start of the stream.

use std::io::{ErrorKind, Read};
use std::ops::ControlFlow;

/// Buffer size in bytes. Longer lines are truncated.
const BUFFER: usize = 256 * 1024;

/// A block of whole lines from a stream.
#[derive(Debug, Clone, Copy)]
pub struct Block<'a> {
    /// The lines, including their newlines. The last line may lack one.
    pub bytes: &'a [u8],
    /// Offset of the first byte in the stream.
    pub offset: u64,
    /// Number of the first line, starting at 1.
    pub first_line: u64,
}

/// The result of reading a stream.
#[derive(Debug)]
pub struct BlockEnd {
    /// Bytes read.
    pub bytes: u64,
    /// Number of lines truncated because they exceeded the buffer.
    pub cut_lines: u64,
    /// The error that ended the stream, if any.
    pub error: Option<std::io::Error>,
}

/// Passes the blocks of a stream to `consume` until the stream ends or `consume` breaks.
///
/// A block consists of whole lines. The start of an unfinished line stays in the buffer for the next block, and a line
/// longer than the buffer is truncated.
pub fn for_each_block(
    body: &mut dyn Read,
    mut consume: impl FnMut(Block<'_>) -> ControlFlow<()>,
) -> BlockEnd {
    // `offset` and `line` give the position of the buffer's first byte in the stream.
    let mut buffer = vec![0u8; BUFFER];
    let mut filled = 0usize;
    let mut offset = 0u64;
    let mut line = 1u64;
    let mut end = BlockEnd { bytes: 0, cut_lines: 0, error: None };
    let mut skips_rest_of_line = false;

    loop {
        let n = match body.read(&mut buffer[filled..]) {
            Ok(n) => n,
            Err(e) if e.kind() == ErrorKind::Interrupted => continue,
            Err(e) => {
                end.error = Some(e);
                0
            }
        };
        end.bytes += n as u64;
        let new_bytes_from = filled;
        filled += n;

        if skips_rest_of_line {
            // Skip the rest of a truncated line, including its newline. Also stop at a NUL, because a new
            // line may start after it.
            let cut = match memchr::memchr2(b'\n', 0, &buffer[..filled]) {
                Some(at) => {
                    let is_newline = buffer[at] == b'\n';
                    skips_rest_of_line = false;
                    line += u64::from(is_newline);
                    at + usize::from(is_newline)
                }
                None => filled,
            };

            buffer.copy_within(cut..filled, 0);
            filled -= cut;
            offset += cut as u64;
            if n == 0 {
                break;
            }
            if filled == 0 {
                continue;
            }
        }

        let whole_lines_end =
            memchr::memrchr(b'\n', &buffer[new_bytes_from..filled]).map_or(0, |at| new_bytes_from + at + 1);
        let ended = n == 0;
        let mut block_len = whole_lines_end;
        if ended {
            block_len = filled;
        } else if whole_lines_end == 0 && filled == BUFFER {
            // A single line fills the buffer. End the block after its last NUL, or else truncate the line.
            let nul = memchr::memrchr(0, &buffer[..filled]);
            block_len = nul.map_or(filled, |at| at + 1);
            skips_rest_of_line = nul.is_none();
            end.cut_lines += u64::from(skips_rest_of_line);
        }

        if block_len > 0 {
            let bytes = &buffer[..block_len];
            if consume(Block { bytes, offset, first_line: line }).is_break() {
                break;
            }
            line += memchr::memchr_iter(b'\n', bytes).count() as u64;
            buffer.copy_within(block_len..filled, 0);
            filled -= block_len;
            offset += block_len as u64;
        }

        if ended {
            break;
        }
    }
    end
}
