//! Finds the literals (fixed search strings) of all rules in one pass over a block of log text.
//!
//! Every occurrence is reported, including overlapping ones. Results are ordered by end offset, and the
//! longer literal comes first in a tie.
//!
//! A literal has at least [`SHORTEST`] bytes, so it contains two 4-byte substrings (grams) that start one
//! byte apart. Wherever the literal occurs, one of the two is at an even offset. The search therefore tests
//! only even offsets, whereas an automaton must visit every byte in sequence. For a longer literal, the pair
//! of grams that is rarest in typical text is used.

/// Minimum length of a literal in bytes. The search needs two substrings of `GRAM` bytes that start one byte
/// apart.
pub const SHORTEST: usize = GRAM + STRIDE - 1;
const GRAM: usize = 4;
const STRIDE: usize = 2;
/// Width in bits of the hash of a gram (4-byte substring). Chosen so that a bitmap with one bit per hash fits
/// in the L1 cache.
const HASH_BITS: u32 = 16;

/// An occurrence of a literal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// Offset of the last byte of the occurrence.
    pub at: usize,
    /// Index of the literal.
    pub literal: usize,
}

/// A gram (4-byte substring) of a literal.
struct Entry {
    gram: u32,
    literal: u16,
    /// Offset of the gram within the literal.
    offset: u16,
}

/// A set of literals with its search tables.
pub struct Literals {
    literals: Vec<Box<[u8]>>,
    /// Bitmap with a bit set for the hash of each gram (4-byte substring) in `entries`.
    bitmap: Box<[u64; (1 << HASH_BITS) / 64]>,
    /// Number of set bits that precede each word of `bitmap`. Used to turn a hash into an index into
    /// `bucket_starts`.
    ranks: Vec<u16>,
    /// Index of the first item in `entries` for each hash that is set in `bitmap`. The last element is the
    /// length of `entries`.
    bucket_starts: Vec<u16>,
    /// The grams, sorted by hash.
    entries: Vec<Entry>,
}

fn hash(gram: u32) -> usize {
    (gram.wrapping_mul(0x9e37_79b1) >> (u32::BITS - HASH_BITS)) as usize
}

fn gram(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

/// Returns the approximate relative frequency of a byte in log text.
fn weight(byte: u8) -> u32 {
    match byte {
        b' ' | b'e' | b't' | b'a' | b'o' | b'i' | b'n' | b's' | b'r' => 8,
        b'0'..=b'9' => 6,
        b'd' | b'l' | b'c' | b'u' | b'm' | b'p' => 5,
        b'a'..=b'z' | b'.' | b':' | b'[' | b']' => 3,
        _ => 1,
    }
}

impl Literals {
    /// Builds the search tables. A literal shorter than [`SHORTEST`] bytes is never found.
    ///
    /// A gram is a short run of bytes. Each literal is entered under `STRIDE` consecutive grams from its rarest part, so
    /// that a search need only look at every `STRIDE`th position. A bitmap marks the hashes of all grams.
    pub fn new(literals: &[String]) -> Literals {
        let mut known = [0u64; (1 << HASH_BITS) / 64];
        let mut entries = Vec::new();
        for (number, literal) in literals.iter().enumerate() {
            let bytes = literal.as_bytes();
            let windows = bytes.windows(SHORTEST).enumerate();
            let rarest = windows.min_by_key(|(_, window)| window.iter().copied().map(weight).sum::<u32>());
            let Some((from, _)) = rarest else { continue };

            for begins in from..from + STRIDE {
                let gram = gram(&bytes[begins..]);
                known[hash(gram) / 64] |= 1 << (hash(gram) % 64);
                entries.push(Entry { gram, literal: number as u16, offset: begins as u16 });
            }
        }

        entries.sort_by_key(|e| hash(e.gram));

        // For each word of the bitmap, count the bits that are set in all earlier words.
        let before = known.iter().scan(0, |set, word| {
            let before = *set;
            *set += word.count_ones() as u16;
            Some(before)
        });
        let before = before.collect();

        // Entries with the same hash form a bucket. Note where each bucket begins, and where the last one ends.
        let first = |n: &usize| *n == 0 || hash(entries[n - 1].gram) != hash(entries[*n].gram);
        let begins = (0..entries.len()).filter(first).chain([entries.len()]).map(|n| n as u16).collect();

        let literals = literals.iter().map(|l| l.as_bytes().into()).collect();
        Literals { literals, bitmap: Box::new(known), ranks: before, bucket_starts: begins, entries }
    }

    /// Replaces the content of `found` with all occurrences in `block`.
    pub fn find(&self, block: &[u8], found: &mut Vec<Candidate>) {
        found.clear();
        for (step, pair) in block.windows(GRAM).step_by(STRIDE).enumerate() {
            let gram = gram(pair);
            let hash = hash(gram);
            if (self.bitmap[hash / 64] >> (hash % 64)) & 1 == 1 {
                self.compare(block, step * STRIDE, gram, found);
            }
        }
        found.sort_unstable_by_key(|c| (c.at, std::cmp::Reverse(self.literals[c.literal].len())));
    }

    fn compare(&self, block: &[u8], at: usize, gram: u32, found: &mut Vec<Candidate>) {
        let word = hash(gram) / 64;
        let bit = hash(gram) % 64;
        let below = self.bitmap[word] & ((1 << bit) - 1);
        let number = usize::from(self.ranks[word]) + below.count_ones() as usize;
        let entries = usize::from(self.bucket_starts[number])..usize::from(self.bucket_starts[number + 1]);
        for entry in self.entries[entries].iter().filter(|e| e.gram == gram) {
            let literal = &self.literals[usize::from(entry.literal)];
            let Some(start) = at.checked_sub(entry.offset.into()) else { continue };
            if block[start..].starts_with(literal) {
                found.push(Candidate { at: start + literal.len() - 1, literal: entry.literal.into() });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(literals: &[&str], text: &[u8]) -> Vec<(usize, usize)> {
        let literals: Vec<String> = literals.iter().map(|l| (*l).to_owned()).collect();
        let mut found = Vec::new();
        Literals::new(&literals).find(text, &mut found);
        found.iter().map(|c| (c.at, c.literal)).collect()
    }

    #[test]
    fn a_literal_is_found_wherever_it_stands_and_once() {
        for literal in ["xmrig", "I/O error", "connection timeout", "aaaaaaaa"] {
            for before in 0..9 {
                let mut text = vec![b'-'; before];
                text.extend_from_slice(literal.as_bytes());
                let last = text.len() - 1;
                assert_eq!(found(&[literal], &text), [(last, 0)], "{literal} at {before}, at the end");
                text.extend_from_slice(b" and more");
                assert_eq!(found(&[literal], &text), [(last, 0)], "{literal} at {before}");
                text.truncate(last);
                assert_eq!(found(&[literal], &text), [], "{literal} at {before}, cut");
            }
        }
    }

    #[test]
    fn overlapping_literals_are_all_found_in_the_order_of_their_ends() {
        let literals = ["was terminated", "terminated", "nated by", "terminat"];
        assert_eq!(found(&literals, b"Peer n2 was terminated by n1"), [(19, 3), (21, 0), (21, 1), (24, 2)]);
        assert_eq!(found(&["aaaaa"], b"aaaaaaa"), [(4, 0), (5, 0), (6, 0)]);
    }

    #[test]
    fn text_shorter_than_a_gram_has_no_match() {
        for text in [&b""[..], b"x", b"xmr", b"xmri"] {
            assert_eq!(found(&["xmrig"], text), []);
        }
    }
}
