//! Filters a guest's output for the operator's terminal (ECMA-48).
//!
//! Text, colours and the sequences of full-screen programs pass. All other sequences are dropped, because they can
//! use the clipboard, set the title, transfer files, or make the terminal type text. Only whole sequences and whole
//! characters pass, so the pieces of dropped ones cannot form new sequences.

const ESC: u8 = 0x1b;
const BEL: u8 = 0x07;
/// Maximum length of a sequence. The rest of a longer one is shown as text.
const MAX_SEQUENCE_BYTES: usize = 128;
/// The private modes for cursor keys, wrapping, the cursor, the alternate screen and bracketed paste.
const PRIVATE_MODES: [&str; 11] = ["1", "5", "6", "7", "12", "25", "47", "1047", "1048", "1049", "2004"];

/// The state between two pieces of output.
#[derive(Default)]
pub(super) struct Filter {
    /// An unfinished sequence or character.
    pending: Vec<u8>,
}

enum Verdict {
    Unfinished,
    Pass,
    Drop,
}

impl Filter {
    /// Returns the bytes to show for the next piece of output.
    pub(super) fn pass(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut shown = Vec::with_capacity(piece.len());
        for &byte in piece {
            match (&self.pending[..], byte) {
                // Any control character ends a control string, so that a stray start cannot hide all later output.
                ([ESC, b']' | b'P' | b'X' | b'^' | b'_' | b'k'], b' '..) => continue,
                ([ESC, ..], BEL) => {
                    self.pending.clear();
                    continue;
                }
                ([ESC, ..], b' '..=b'~') | ([0x80..=0xff, ..], 0x80..=0xbf) => {}
                _ => self.pending.clear(),
            }
            self.pending.push(byte);
            match judge(&self.pending) {
                Verdict::Unfinished if self.pending.len() < MAX_SEQUENCE_BYTES => {}
                Verdict::Pass => shown.append(&mut self.pending),
                _ => self.pending.clear(),
            }
        }
        shown
    }
}

fn judge(bytes: &[u8]) -> Verdict {
    let is_safe = match bytes {
        [ESC, b'[', parameters @ .., last @ b'@'..=b'~'] => {
            is_safe_control(&String::from_utf8_lossy(parameters), *last)
        }
        [ESC] | [ESC, b'[', ..] | [ESC, b']' | b'P' | b'X' | b'^' | b'_' | b'k'] | [ESC, .., b' '..=b'/'] => {
            return Verdict::Unfinished;
        }
        [ESC, b'(' | b')', b'0' | b'B'] | [BEL..=0x0f] => true,
        [ESC, last] => b"78=>DEHMc".contains(last),
        _ => match str::from_utf8(bytes) {
            Err(error) if error.error_len().is_none() => return Verdict::Unfinished,
            text => text.is_ok_and(|text| !text.contains(char::is_control)),
        },
    };
    if is_safe { Verdict::Pass } else { Verdict::Drop }
}

fn is_safe_control(parameters: &str, last: u8) -> bool {
    match (parameters.strip_prefix('?'), last) {
        (Some(modes), b'h' | b'l') => modes.split(';').all(|mode| PRIVATE_MODES.contains(&mode)),
        // Insert mode.
        (None, b'h' | b'l') => parameters == "4",
        // Guests find the terminal's size by asking for the cursor's position. The answer holds only numbers.
        (None, b'n') => parameters == "6",
        _ => {
            b"@ABCDEFGHIJKLMPSTXZ`abdefgmrsu".contains(&last)
                && parameters.bytes().all(|byte| matches!(byte, b'0'..=b';'))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_can_draw_on_the_terminal_and_do_nothing_else() {
        let drawing = "\x1b[?1049h\x1b[2J\x1b[1;31mgrüße 你好\x1b(B\x1b[m\x08\r\n";
        let cases: [(&[u8], &str); 7] = [
            (drawing.as_bytes(), drawing),
            (b"a\x1b]52;c;aWQK\x07b\x1b]0;title\x1b\\c", "abc"),
            (b"\x1bP$qid\x1b\\\x1b_Gfile\x1b\\\x1b[21t\x1b[5i\x1b[>c\x1bZ\x05\x1b%@", ""),
            (b"\x9d0;a\xc2\x9b21t", "0;a21t"),
            (b"\x1b\x1b[21t]0;a", "]0;a"),
            (b"\x1b]endless\r\nlogin:", "\r\nlogin:"),
            (b"\xe4a", "a"),
        ];
        for (output, shown) in cases {
            let mut filter = Filter::default();
            let passed: Vec<u8> = output.chunks(1).flat_map(|piece| filter.pass(piece)).collect();
            assert_eq!(passed, shown.as_bytes(), "{shown:?}");
        }
    }
}
