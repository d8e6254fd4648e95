//! The shape of a line: a hash of the start of its message, without the words that vary from line to line.

/// Number of leading message bytes that are hashed. A line in JSON needs more, because its keys come first.
const BYTES: usize = 128;
const JSON_BYTES: usize = 256;

/// Classes of a byte, as bits. A word is kept if it has a letter that is no hexadecimal digit, and no digit.
const NEUTRAL: u8 = 1;
const LETTER: u8 = 2;
const DIGIT: u8 = 4;
const CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        classes[byte] = match byte as u8 {
            b'0'..=b'9' => DIGIT,
            b'a'..=b'f' | b'A'..=b'F' | b'-' | b'_' => NEUTRAL,
            b'g'..=b'z' | b'G'..=b'Z' | 128.. => LETTER,
            _ => 0,
        };
        byte += 1;
    }
    classes
};
/// Number of words that are hashed. With a limit in bytes alone, a longer number would cut off another word.
const WORDS: usize = 12;
const JSON_WORDS: usize = 22;

/// Returns the shape hash of a message. Numbers, addresses, IDs and punctuation do not count.
pub(super) fn shape_hash(message: &[u8]) -> u64 {
    let (bytes, mut words) =
        if message.first() == Some(&b'{') { (JSON_BYTES, JSON_WORDS) } else { (BYTES, WORDS) };
    let mix = |state: u64, word: u64| (state.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    let is_kept = |classes: u8| classes & (LETTER | DIGIT) == LETTER;

    let mut state = 0;
    let mut word = 0u64;
    let mut classes = 0;
    for byte in &message[..message.len().min(bytes)] {
        let class = CLASSES[usize::from(*byte)];
        if class != 0 {
            word = word.rotate_left(7) ^ u64::from(*byte);
            classes |= class;
            continue;
        }

        if is_kept(classes) {
            state = mix(state, word);
            words -= 1;
            if words == 0 {
                return state;
            }
        }
        word = 0;
        classes = 0;
    }

    if is_kept(classes) && message.len() <= bytes { mix(state, word) } else { state }
}

/// Returns the shape hash of an error. The hash also covers the name of a systemd unit including its digits, and the
/// reason at the end of the line.
pub(super) fn error_hash(message: &[u8]) -> u64 {
    /// A unit with more digits in its name serves a single connection or job, so its name is not hashed.
    const MAX_UNIT_DIGITS: usize = 4;
    let unit = memchr::memchr(b' ', message).map(|end| &message[..end]).filter(|word| {
        word.ends_with(b".service:")
            && word.iter().filter(|byte| byte.is_ascii_digit()).count() <= MAX_UNIT_DIGITS
    });
    let reason = memchr::memrchr(b':', message).map(|colon| &message[colon + 1..]);
    let reason =
        reason.filter(|words| words.iter().all(|byte| byte.is_ascii_alphabetic() || b" /-".contains(byte)));
    shape_hash(message) ^ unit.map_or(0, super::hash) ^ reason.map_or(0, shape_hash).rotate_left(29)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_addresses_and_ids_do_not_change_a_shape() {
        assert_eq!(
            shape_hash(b"guest 7 answered after 12 ms"),
            shape_hash(b"guest 12345 answered after -1 ms")
        );
        assert_eq!(
            shape_hash(b"tap-9f3a has fa:16:3e:ab:cd:01"),
            shape_hash(b"qr-11xy has 52:54:00:12:ee:ff")
        );
        assert_ne!(shape_hash(b"guest 7 answered"), shape_hash(b"guest 7 answers"));
        assert_ne!(shape_hash(b"sdb is gone"), shape_hash(b"sdc is gone"));
    }

    #[test]
    fn only_the_start_of_a_line_is_hashed() {
        let shape = |words: usize| shape_hash("word ".repeat(words).as_bytes());
        assert_eq!(shape(WORDS), shape(WORDS + 9));
        assert_ne!(shape(WORDS), shape(WORDS - 1));
    }
}
