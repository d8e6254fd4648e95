//! The format of all inputs: a list of steps, each with one byte for the action followed by its argument.
//!
//! A marker separates the steps. Unlike a length prefix, it survives when the fuzzer inserts or deletes bytes.
//! Every byte string is a valid script.

const SEPARATOR: [u8; 3] = *b"\xfe|\xfe";

/// Returns the steps of `input` as (action, argument).
pub(crate) fn steps(input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    let mut rest = Some(input);
    let parts = std::iter::from_fn(move || {
        let all = rest?;
        let end = memchr::memmem::find(all, &SEPARATOR);
        rest = end.map(|end| &all[end + SEPARATOR.len()..]);
        Some(&all[..end.unwrap_or(all.len())])
    });
    parts.filter_map(|part| part.split_first().map(|(action, argument)| (*action, argument)))
}

/// Splits off the first `N` bytes. Missing bytes are zeros.
pub(crate) fn take<const N: usize>(bytes: &[u8]) -> ([u8; N], &[u8]) {
    let (given, rest) = bytes.split_at(bytes.len().min(N));
    let mut first = [0; N];
    first[..given.len()].copy_from_slice(given);
    (first, rest)
}

/// Repeats `pattern` up to a length of `len` bytes. An empty pattern gives zeros.
pub(crate) fn repeat(pattern: &[u8], len: usize) -> Vec<u8> {
    if pattern.is_empty() {
        return vec![0; len];
    }
    let mut bytes = pattern.repeat(len.div_ceil(pattern.len()));
    bytes.truncate(len);
    bytes
}

/// A builder for seeds.
#[derive(Clone, Default)]
pub(crate) struct Script(pub(crate) Vec<u8>);

impl Script {
    pub(crate) fn step(mut self, action: u8, argument: &[u8]) -> Self {
        self.0.push(action);
        self.0.extend(argument);
        self.0.extend(SEPARATOR);
        self
    }
}
