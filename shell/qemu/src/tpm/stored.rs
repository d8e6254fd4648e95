//! The TPM's area of the UEFI volume. It has two copies in the format of the variables.
//!
//! A save writes both copies, one after the other. A torn save therefore leaves one intact, and later damage to one
//! copy loses nothing that the guest was told.

use crate::processes::StartError;
use crate::variables::{COPIES, encode_copy, latest};

/// Space for a copy and its header. The state file of a TPM whose memory is full has a little over half of this.
const COPY_BYTES: usize = 512 << 10;
pub(crate) const AREA_BYTES: usize = COPIES * COPY_BYTES;
pub(super) const MAX_STATE_BYTES: usize = COPY_BYTES - (8 << 10);

/// Returns the emulator's state, which is empty if the VM has had no TPM of its own yet.
pub(super) fn load(area: &[u8]) -> Result<Vec<u8>, StartError> {
    if area.iter().all(|byte| *byte == 0) {
        return Ok(Vec::new());
    }
    Ok(latest(area).ok_or(StartError::DamagedTpm)?.content)
}

/// Returns the offsets and bytes that save `state`. Each write must be durable before the next begins.
pub(super) fn writes(area: &[u8], state: &[u8]) -> [(usize, Vec<u8>); COPIES] {
    // The newest copy may be the only intact one, so it is replaced last.
    let (newest, number) = latest(area).map_or((1, 0), |copy| (copy.place, copy.number));
    let bytes = encode_copy(number.saturating_add(1), state);
    [1 - newest, newest].map(|place| (place * COPY_BYTES, bytes.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Saves a state. The write with the index `torn` stores only its header, and is the last.
    fn save(area: &mut [u8], state: &[u8], torn: Option<usize>) {
        for (index, (at, bytes)) in writes(area, state).into_iter().enumerate() {
            if torn == Some(index) {
                return area[at..at + 512].copy_from_slice(&bytes[..512]);
            }
            area[at..at + bytes.len()].copy_from_slice(&bytes);
        }
    }

    #[test]
    fn torn_saves_in_a_row_leave_the_last_complete_copy() {
        for (first, second, left) in [(0, 0, b"a"), (1, 0, b"b"), (0, 1, b"c"), (1, 1, b"c")] {
            let mut area = vec![0; AREA_BYTES];
            save(&mut area, b"a", None);
            save(&mut area, b"b", Some(first));
            save(&mut area, b"c", Some(second));
            assert_eq!(load(&area).unwrap(), left);
        }
    }

    #[test]
    fn damage_yields_neither_an_older_nor_a_new_tpm() {
        for order in [[0, COPY_BYTES], [COPY_BYTES, 0]] {
            let mut area = vec![0; AREA_BYTES];
            let largest = vec![7; MAX_STATE_BYTES];
            save(&mut area, b"older", None);
            save(&mut area, &largest, None);
            area[order[0] + 5000] ^= 1;
            assert!(load(&area).unwrap() == largest);
            area[order[1]..][..4096].fill(0);
            assert!(matches!(load(&area), Err(StartError::DamagedTpm)));
        }
    }

    #[test]
    fn an_empty_area_yields_a_new_tpm() {
        assert!(load(&vec![0; AREA_BYTES]).unwrap().is_empty());
    }
}
