//! Chooses the serial numbers of a VM's disks (docs/design/vms.md#serial-numbers).
//!
//! A disk shows the ID of its volume, unless it has kept the number of its original. No two disks of a VM share a number.

use crate::Vm;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_types::VolumeId;

impl Vm {
    /// Returns the serial number that the guest knows for a present or a former disk.
    pub fn serial_number_of(&self, volume: VolumeId) -> u64 {
        let present = self.spec.disks.iter().find(|disk| disk.volume == volume);
        let former = || self.first_serial_numbers.get(&volume).copied();
        present.map(|disk| disk.settings().serial_number).or_else(former).unwrap_or(volume.0)
    }

    /// Records the numbers that the disks of a new VM have kept, and gives the other disks free ones.
    pub(crate) fn settle_serial_numbers(&mut self) {
        let mut kept = BTreeSet::new();
        let mut others = Vec::new();
        for disk in &self.spec.disks {
            if disk.serial_number != 0 && kept.insert(disk.serial_number) {
                self.first_serial_numbers.insert(disk.volume, disk.serial_number);
            } else {
                others.push(disk.volume);
            }
        }
        others.into_iter().for_each(|volume| self.choose_serial_number(volume));
    }

    /// Gives a newly attached disk the number that it had in this VM, or else its volume's ID. Takes the next free number
    /// if another disk has or had that one.
    pub(crate) fn choose_serial_number(&mut self, volume: VolumeId) {
        let present = self.spec.disks.iter().map(|disk| (disk.volume, disk.settings().serial_number));
        let former = self.first_serial_numbers.iter().map(|(volume, number)| (*volume, *number));
        let others = present.chain(former).filter(|(other, _)| *other != volume);
        let taken: BTreeSet<u64> = others.map(|(_, number)| number).collect();

        let first = self.first_serial_numbers.get(&volume).copied().filter(|number| !taken.contains(number));
        let number = first.or_else(|| (volume.0..).find(|number| !taken.contains(number)));
        // Without kept numbers, each disk shows its ID, and none can collide.
        if !self.first_serial_numbers.is_empty() {
            self.first_serial_numbers.extend(number.map(|number| (volume, number)));
        }

        for disk in self.spec.make_mut().disks.iter_mut().filter(|disk| disk.volume == volume) {
            // Formats before 56 have only the default, which stands for the volume's ID.
            disk.make_mut().serial_number = number.filter(|number| *number != volume.0).unwrap_or(0);
        }
    }
}
