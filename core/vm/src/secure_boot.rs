//! Turns Secure Boot on or off in a file of UEFI variables (docs/design/vms.md#secure-boot).
//!
//! The firmware checks signatures only if its variables have a platform key, so choosing a Secure Boot build of the
//! firmware is not enough. The file has EDK II's layout (`VariableFormat.h` of MdeModulePkg). A guest can write anything
//! into it.

use alloc::vec::Vec;
use core::ops::Range;

type Guid = [u8; 16];

const AUTHENTICATED_STORE: Guid = guid(0xaaf32c78_947b_439a_a180_2e144ec37792);
const GLOBAL: Guid = guid(0x8be4df61_93ca_11d2_aa0d_00e098032b8c);
const IMAGE_SECURITY: Guid = guid(0xd719b2cb_3d3a_4596_a3bc_dad00e67656f);
const X509: Guid = guid(0xa5c059a1_94e4_4aa7_87b5_ab155c2bf072);
const SHA256: Guid = guid(0xc1c41626_504c_4092_aca9_41f936934328);
const MICROSOFT: Guid = guid(0x77fa9abd_0359_4d32_bd60_28f4e78f784b);
const SWITCH: Guid = guid(0xf0a30bc7_af08_4556_99c4_001009c93a44);

const PLATFORM_KEY: &[u8] = include_bytes!("../certificates/platform-key.der");
const KEY_EXCHANGE_KEYS: [&[u8]; 2] =
    [include_bytes!("../certificates/kek-2011.der"), include_bytes!("../certificates/kek-2023.der")];
const SIGNERS: [&[u8]; 5] = [
    include_bytes!("../certificates/windows-2011.der"),
    include_bytes!("../certificates/windows-2023.der"),
    include_bytes!("../certificates/uefi-2011.der"),
    include_bytes!("../certificates/uefi-2023.der"),
    include_bytes!("../certificates/option-rom-2023.der"),
];
/// A hash that no program has. Guests expect a list of revocations, and a variable cannot be empty.
const NO_PROGRAM: &[u8] = &[0; 32];

/// Offset of the store's header, which follows that of the firmware volume.
const STORE_AT: usize = 72;
const STORE_HEADER_BYTES: usize = 28;
const RECORD_MAGIC: [u8; 2] = [0xaa, 0x55];
/// Offsets in a record. The name follows the vendor, and the value follows the name.
const STATE_AT: usize = 2;
const NAME_LENGTH_AT: usize = 36;
const VALUE_LENGTH_AT: usize = 40;
const VENDOR_AT: usize = 44;
const NAME_AT: usize = 60;
/// States of a record. A record that is being replaced stays valid until its successor is complete.
const ERASED: u8 = 0xff;
const COMPLETE: u8 = 0x3f;
const BEING_REPLACED: u8 = 0x3e;
/// Attributes of a variable that is stored, and hidden from the operating system.
const FIRMWARE_ONLY: u32 = 0x03;
/// Attributes of a variable that is stored, visible, and changed only with a signature and a later time.
const SIGNED: u32 = 0x27;
/// The first day of 2010, which is before the time in any of Microsoft's updates.
const KEY_TIME: [u8; 16] = [0xda, 0x07, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// The reason why a VM's variables cannot get the wanted state of Secure Boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecureBootError {
    #[error("its UEFI variables are damaged; start it once without Secure Boot, or restore a backup")]
    Damaged,
    #[error("its UEFI variables have no room for Secure Boot; undo the change, and delete some in the guest")]
    Full,
}

/// Turns the firmware's signature checks on or off. Enrols Microsoft's certificates if there is no platform key yet.
///
/// Keeps all other variables. It also keeps existing keys, because the guest updates them and seals secrets to them.
pub fn set_secure_boot(file: &mut [u8], is_on: bool) -> Result<(), SecureBootError> {
    let Some((area, mut records)) = read(file) else {
        return if is_on { Err(SecureBootError::Damaged) } else { Ok(()) };
    };
    let switch = Record::new(SWITCH, "SecureBootEnable", FIRMWARE_ONLY, &[is_on.into()]);
    let keys = keys();
    let has_keys = records.iter().any(|record| record.id() == keys[0].id());
    let is_set = records.iter().filter(|it| it.id() == switch.id()).map(Record::value).eq([switch.value()]);
    if has_keys && is_set || !has_keys && !is_on {
        return Ok(());
    }
    for new in keys.into_iter().filter(|_| !has_keys).chain([switch]) {
        records.retain(|old| old.id() != new.id());
        records.push(new);
    }
    write(&mut file[area], &records)
}

/// Returns the variables with Microsoft's certificates. The platform key is the first.
fn keys() -> [Record; 4] {
    [
        Record::new(GLOBAL, "PK", SIGNED, &signature_lists(X509, &[PLATFORM_KEY])),
        Record::new(GLOBAL, "KEK", SIGNED, &signature_lists(X509, &KEY_EXCHANGE_KEYS)),
        Record::new(IMAGE_SECURITY, "db", SIGNED, &signature_lists(X509, &SIGNERS)),
        Record::new(IMAGE_SECURITY, "dbx", SIGNED, &signature_lists(SHA256, &[NO_PROGRAM])),
    ]
}

/// Encodes an `EFI_SIGNATURE_LIST` for each entry (UEFI 2.10, section 32.4.1).
fn signature_lists(kind: Guid, entries: &[&[u8]]) -> Vec<u8> {
    const HEADER_BYTES: usize = 28;
    let list = |entry: &&[u8]| {
        let bytes = MICROSOFT.len() + entry.len();
        [&kind[..], &length(HEADER_BYTES + bytes), &length(0), &length(bytes), &MICROSOFT, entry].concat()
    };
    entries.iter().flat_map(list).collect()
}

/// A variable, as it is stored.
#[derive(Clone, Debug, PartialEq)]
struct Record {
    bytes: Vec<u8>,
    value_at: usize,
}

impl Record {
    fn new(vendor: Guid, name: &str, attributes: u32, value: &[u8]) -> Self {
        let name = Vec::from_iter(name.encode_utf16().chain([0]).flat_map(u16::to_le_bytes));
        let counter = [0; 8];
        let time = if attributes == SIGNED { KEY_TIME } else { [0; 16] };
        let key_index = [0; 4];
        let head =
            [&RECORD_MAGIC[..], &[COMPLETE, 0], &attributes.to_le_bytes(), &counter, &time, &key_index]
                .concat();
        let bytes = [&head[..], &length(name.len()), &length(value.len()), &vendor, &name, value].concat();
        Self { bytes, value_at: NAME_AT + name.len() }
    }

    /// Returns the vendor and the name.
    fn id(&self) -> &[u8] {
        &self.bytes[VENDOR_AT..self.value_at]
    }

    fn value(&self) -> &[u8] {
        &self.bytes[self.value_at..]
    }
}

/// Returns the byte range of the file's record area, and the records that are not deleted.
fn read(file: &[u8]) -> Option<(Range<usize>, Vec<Record>)> {
    let header = file.get(STORE_AT..)?.strip_prefix(&AUTHENTICATED_STORE)?;
    let area = STORE_AT + STORE_HEADER_BYTES..STORE_AT + length_at(header, 0)?;
    let mut rest = file.get(area.clone())?;
    let mut records = Vec::new();
    while rest.starts_with(&RECORD_MAGIC) {
        let state = *rest.get(STATE_AT)?;
        let mut end = NAME_AT;
        // Ignore the lengths in a header whose state was never set, because a power cut has interrupted its write.
        if state != ERASED {
            let value_at = NAME_AT + length_at(rest, NAME_LENGTH_AT)?;
            end = value_at + length_at(rest, VALUE_LENGTH_AT)?;
            if matches!(state, COMPLETE | BEING_REPLACED) {
                records.push(Record { bytes: rest.get(..end)?.into(), value_at });
            }
        }
        rest = rest.get(end.next_multiple_of(4)..)?;
    }
    Some((area, records))
}

fn write(area: &mut [u8], records: &[Record]) -> Result<(), SecureBootError> {
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend(&record.bytes);
        bytes.resize(bytes.len().next_multiple_of(4), ERASED);
    }
    let (used, free) = area.split_at_mut_checked(bytes.len()).ok_or(SecureBootError::Full)?;
    used.copy_from_slice(&bytes);
    free.fill(ERASED);
    Ok(())
}

fn length(bytes: usize) -> [u8; 4] {
    (bytes as u32).to_le_bytes()
}

fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// Encodes a GUID, whose first three fields are little-endian.
const fn guid(number: u128) -> Guid {
    let b = number.to_be_bytes();
    [b[3], b[2], b[1], b[0], b[5], b[4], b[7], b[6], b[8], b[9], b[10], b[11], b[12], b[13], b[14], b[15]]
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn store(bytes: usize, records: &[Record]) -> Vec<u8> {
        let mut file = [&[0; STORE_AT][..], &AUTHENTICATED_STORE, &length(bytes)].concat();
        file.resize(STORE_AT + bytes, ERASED);
        write(&mut file[STORE_AT + STORE_HEADER_BYTES..], records).unwrap();
        file
    }

    fn after(records: &[Record], is_on: bool) -> Vec<Record> {
        let mut file = store(1 << 16, records);
        set_secure_boot(&mut file, is_on).unwrap();
        read(&file).unwrap().1
    }

    fn switch(is_on: bool) -> Record {
        Record::new(SWITCH, "SecureBootEnable", FIRMWARE_ONLY, &[is_on.into()])
    }

    #[test]
    fn keys_are_enrolled_beside_the_boot_entries_despite_deleted_and_torn_records() {
        let entry = Record::new(GLOBAL, "Boot0001", 7, b"odd");
        let [mut deleted, ..] = keys();
        deleted.bytes[STATE_AT] = 0x3c;
        let torn = Record { bytes: [&RECORD_MAGIC[..], &[ERASED; NAME_AT - 2]].concat(), value_at: NAME_AT };
        let before = [deleted, torn, entry.clone()];
        assert_eq!(after(&before, true), [vec![entry.clone()], keys().into(), vec![switch(true)]].concat());
        assert_eq!(after(&before, false), [entry]);
    }

    #[test]
    fn the_keys_of_a_guest_stay_when_it_is_turned_off_and_on() {
        let own = Record::new(GLOBAL, "PK", SIGNED, b"own");
        for (was_on, is_on) in [(true, false), (false, true), (true, true)] {
            assert_eq!(after(&[own.clone(), switch(was_on)], is_on), [own.clone(), switch(is_on)]);
        }
    }

    #[test]
    fn a_full_or_damaged_store_never_passes_without_keys() {
        assert_eq!(set_secure_boot(&mut store(4096, &[]), true), Err(SecureBootError::Full));
        let sound = store(1 << 14, &[switch(false)]);
        for (at, byte) in (0..256).flat_map(|at| [0, 1, 0x7f, 0xff].map(|byte| (at, byte))) {
            let mut file = sound.clone();
            file[at] = byte;
            assert_eq!(set_secure_boot(&mut file[..at], true), Err(SecureBootError::Damaged));
            assert_eq!(set_secure_boot(&mut file, false), Ok(()));
            if set_secure_boot(&mut file, true).is_ok() {
                assert!(read(&file).unwrap().1.ends_with(&[keys().into(), vec![switch(true)]].concat()));
            }
        }
    }
}
