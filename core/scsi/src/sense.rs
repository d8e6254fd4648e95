//! Sense data, which explains why a command failed, and its encoding in fixed or descriptor format.
//!
//! Source: SPC-4 4.5.

use alloc::{vec, vec::Vec};

/// The class of a failure (SPC-4 4.5.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenseKey {
    /// Nothing to report.
    NoSense = 0x0,
    /// The data cannot be read or written.
    MediumError = 0x3,
    /// The device failed for a reason unrelated to the medium.
    HardwareError = 0x4,
    /// The command is not valid.
    IllegalRequest = 0x5,
    /// Something changed since the last command.
    UnitAttention = 0x6,
    /// The device refuses to write.
    DataProtect = 0x7,
    /// The command was aborted. The initiator may retry it.
    AbortedCommand = 0xb,
    /// Compared data differs.
    Miscompare = 0xe,
}

/// An additional sense code and its qualifier (SPC-4 annex F.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SenseCode(pub u8, pub u8);

impl SenseCode {
    /// NO ADDITIONAL SENSE INFORMATION
    pub const NONE: SenseCode = SenseCode(0x00, 0x00);
    pub const COMMANDS_CLEARED_BY_DEVICE_SERVER: SenseCode = SenseCode(0x2f, 0x02);
    pub const WRITE_PROTECTED: SenseCode = SenseCode(0x27, 0x00);
    pub const UNEXPECTED_UNSOLICITED_DATA: SenseCode = SenseCode(0x0c, 0x0c);
    /// INCORRECT AMOUNT OF DATA (RFC 7143 11.4.7.2)
    pub const INCORRECT_AMOUNT_OF_DATA: SenseCode = SenseCode(0x0c, 0x0d);
    /// INVALID FIELD IN COMMAND INFORMATION UNIT: the transport's transfer length does not match the CDB.
    pub const INVALID_FIELD_IN_INFORMATION_UNIT: SenseCode = SenseCode(0x0e, 0x03);
    pub const UNRECOVERED_READ_ERROR: SenseCode = SenseCode(0x11, 0x00);
    pub const PARAMETER_LIST_LENGTH_ERROR: SenseCode = SenseCode(0x1a, 0x00);
    /// MISCOMPARE DURING VERIFY OPERATION
    pub const MISCOMPARE_DURING_VERIFY: SenseCode = SenseCode(0x1d, 0x00);
    /// INVALID COMMAND OPERATION CODE
    pub const INVALID_OPERATION_CODE: SenseCode = SenseCode(0x20, 0x00);
    /// LOGICAL BLOCK ADDRESS OUT OF RANGE
    pub const LBA_OUT_OF_RANGE: SenseCode = SenseCode(0x21, 0x00);
    pub const INVALID_FIELD_IN_CDB: SenseCode = SenseCode(0x24, 0x00);
    pub const LOGICAL_UNIT_NOT_SUPPORTED: SenseCode = SenseCode(0x25, 0x00);
    pub const INVALID_FIELD_IN_PARAMETER_LIST: SenseCode = SenseCode(0x26, 0x00);
    /// INVALID RELEASE OF PERSISTENT RESERVATION
    pub const INVALID_RELEASE: SenseCode = SenseCode(0x26, 0x04);
    /// SPACE ALLOCATION FAILED WRITE PROTECT
    pub const SPACE_ALLOCATION_FAILED: SenseCode = SenseCode(0x27, 0x07);
    /// POWER ON, RESET, OR BUS DEVICE RESET OCCURRED
    pub const POWER_ON: SenseCode = SenseCode(0x29, 0x00);
    /// BUS DEVICE RESET FUNCTION OCCURRED
    pub const DEVICE_RESET: SenseCode = SenseCode(0x29, 0x03);
    pub const RESERVATIONS_PREEMPTED: SenseCode = SenseCode(0x2a, 0x03);
    pub const RESERVATIONS_RELEASED: SenseCode = SenseCode(0x2a, 0x04);
    pub const REGISTRATIONS_PREEMPTED: SenseCode = SenseCode(0x2a, 0x05);
    /// CAPACITY DATA HAS CHANGED
    pub const CAPACITY_CHANGED: SenseCode = SenseCode(0x2a, 0x09);
    pub const SAVING_NOT_SUPPORTED: SenseCode = SenseCode(0x39, 0x00);
    pub const INTERNAL_TARGET_FAILURE: SenseCode = SenseCode(0x44, 0x00);
    pub const PROTOCOL_SERVICE_CRC_ERROR: SenseCode = SenseCode(0x47, 0x05);
    pub const INSUFFICIENT_REGISTRATION_RESOURCES: SenseCode = SenseCode(0x55, 0x04);
}

/// The location of an invalid field in the CDB or parameter list (SPC-4 4.5.2.4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldPointer {
    /// True if the field is in the CDB, false if it is in the parameter list.
    pub in_cdb: bool,
    /// The byte offset of the field.
    pub byte: u16,
    /// The most significant bit of the field, when it is not the whole byte.
    pub bit: Option<u8>,
}

impl FieldPointer {
    /// Encodes the three sense-key specific bytes.
    fn encode(self) -> [u8; 3] {
        let mut first = 0x80;
        if self.in_cdb {
            first |= 0x40;
        }
        if let Some(bit) = self.bit {
            first |= 0x08 | (bit & 0x7);
        }
        let byte = self.byte.to_be_bytes();
        [first, byte[0], byte[1]]
    }
}

/// The reason why a command did not complete with GOOD status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sense {
    pub key: SenseKey,
    pub code: SenseCode,
    /// The INFORMATION field, such as the offset of the first differing byte.
    pub information: Option<u64>,
    /// The field at fault.
    pub field: Option<FieldPointer>,
}

const FIXED_BYTES: usize = 18;
const DESCRIPTOR_INFORMATION: u8 = 0x00;
const DESCRIPTOR_KEY_SPECIFIC: u8 = 0x02;

impl Sense {
    /// Nothing to report.
    pub const NONE: Sense = Sense::new(SenseKey::NoSense, SenseCode::NONE);

    /// Creates sense data without information or field pointer.
    pub const fn new(key: SenseKey, code: SenseCode) -> Self {
        Self { key, code, information: None, field: None }
    }
    /// Returns ILLEGAL REQUEST with `code`.
    pub const fn illegal(code: SenseCode) -> Self {
        Self::new(SenseKey::IllegalRequest, code)
    }
    /// Returns INVALID FIELD IN CDB, pointing at `byte`. For a field smaller than a byte, `bit` is its
    /// highest bit.
    pub const fn cdb_field(byte: u16, bit: Option<u8>) -> Self {
        let mut sense = Self::illegal(SenseCode::INVALID_FIELD_IN_CDB);
        sense.field = Some(FieldPointer { in_cdb: true, byte, bit });
        sense
    }
    /// Returns INVALID FIELD IN PARAMETER LIST, pointing at `byte`.
    pub const fn parameter_field(byte: u16) -> Self {
        let mut sense = Self::illegal(SenseCode::INVALID_FIELD_IN_PARAMETER_LIST);
        sense.field = Some(FieldPointer { in_cdb: false, byte, bit: None });
        sense
    }
    /// Returns the sense for a transfer length that does not match the CDB.
    pub const fn wrong_length() -> Self {
        Self::illegal(SenseCode::INVALID_FIELD_IN_INFORMATION_UNIT)
    }
    /// Sets the INFORMATION field.
    pub const fn with_information(mut self, information: u64) -> Self {
        self.information = Some(information);
        self
    }

    //= SPC-4 4.5.3
    /// Encodes the sense in fixed format. An INFORMATION value wider than 32 bits is omitted.
    pub fn fixed(&self) -> Vec<u8> {
        let mut bytes = vec![0; FIXED_BYTES];
        bytes[0] = 0x70;
        if let Some(Ok(information)) = self.information.map(u32::try_from) {
            bytes[0] |= 0x80;
            bytes[3..7].copy_from_slice(&information.to_be_bytes());
        }
        bytes[2] = self.key as u8;
        bytes[7] = (FIXED_BYTES - 8) as u8;
        bytes[12] = self.code.0;
        bytes[13] = self.code.1;
        if let Some(field) = self.field {
            bytes[15..18].copy_from_slice(&field.encode());
        }
        bytes
    }

    //= SPC-4 4.5.2
    /// Encodes the sense in descriptor format.
    pub fn descriptor(&self) -> Vec<u8> {
        let mut bytes = vec![0x72, self.key as u8, self.code.0, self.code.1, 0, 0, 0, 0];
        if let Some(information) = self.information {
            bytes.extend([DESCRIPTOR_INFORMATION, 0x0a, 0x80, 0]);
            bytes.extend(information.to_be_bytes());
        }
        if let Some(field) = self.field {
            bytes.extend([DESCRIPTOR_KEY_SPECIFIC, 0x06, 0, 0]);
            bytes.extend(field.encode());
            bytes.push(0);
        }
        bytes[7] = (bytes.len() - 8) as u8;
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_sense_points_at_the_field_in_the_cdb() {
        let sense = Sense::cdb_field(2, Some(7)).fixed();
        assert_eq!(sense, [0x70, 0, 5, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0x24, 0, 0, 0xcf, 0, 2]);
    }

    #[test]
    fn fixed_sense_carries_the_information_or_says_it_is_not_valid() {
        let sense = Sense::new(SenseKey::Miscompare, SenseCode::MISCOMPARE_DURING_VERIFY);
        let fits = sense.with_information(0x1234).fixed();
        assert_eq!((fits[0], &fits[3..7]), (0xf0, &[0, 0, 0x12, 0x34][..]));
        let wide = sense.with_information(1 << 40).fixed();
        assert_eq!((wide[0], &wide[3..7]), (0x70, &[0; 4][..]));
    }

    #[test]
    fn descriptor_sense_has_one_descriptor_per_field() {
        let sense = Sense::parameter_field(9).with_information(5).descriptor();
        let expected = [
            0x72, 5, 0x26, 0, 0, 0, 0, 20, 0, 10, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, 5, 2, 6, 0, 0, 0x80, 0, 9, 0,
        ];
        assert_eq!(sense, expected);
    }
}
