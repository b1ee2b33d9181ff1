//! Injects disk faults and clock errors.

use std::fs;
use std::time::Duration;

use super::Ensemble;
use crate::{clock, disk_faults, wait};

impl Ensemble {
    /// Sets the fault of a member's disk, for all files whose path contains the given text.
    /// `None` removes the fault. The ensemble needs [`crate::EnsembleOptions::with_disk_faults`].
    ///
    /// # Panics
    /// If the ensemble has no fault injection, or the fault cannot be written.
    #[track_caller]
    pub fn set_disk_fault(&self, id: usize, fault: Option<(disk_faults::DiskFault, &str)>) {
        let zoo_cfg = self.members[id - 1].directory.join("zoo.cfg");
        let has_injection = disk_faults::script_path(&zoo_cfg).exists();
        assert!(has_injection, "this ensemble was started without disk fault injection");

        let written = disk_faults::set_fault(&zoo_cfg, fault);
        written.unwrap_or_else(|error| panic!("set the disk fault of member {id}: {error}"));
    }

    /// Deletes all data of a stopped member except its id, as after the replacement of its disk.
    pub fn clear_data(&self, id: usize) {
        let data = self.directory(id).join("data");
        fs::remove_dir_all(&data).expect("a member's data can be deleted");
        fs::create_dir(&data).expect("a member's data directory can be created");
        fs::write(data.join("myid"), format!("{id}\n")).expect("a member's id can be written");
    }

    /// Records the files that a member fsyncs from now on. The ensemble needs
    /// [`crate::EnsembleOptions::with_disk_faults`].
    ///
    /// # Panics
    /// If the record cannot be created.
    #[track_caller]
    pub fn record_syncs(&self, id: usize) {
        let path = disk_faults::synced_path(&self.members[id - 1].directory.join("zoo.cfg"));
        fs::write(&path, "").unwrap_or_else(|error| panic!("create {}: {error}", path.display()));
    }

    /// Returns the paths of the files that a member has fsynced since
    /// [`record_syncs`](Self::record_syncs), in order.
    ///
    /// # Panics
    /// If there is no record.
    #[track_caller]
    pub fn synced_files(&self, id: usize) -> Vec<String> {
        let path = disk_faults::synced_path(&self.members[id - 1].directory.join("zoo.cfg"));
        let text = fs::read_to_string(&path);
        let text = text.unwrap_or_else(|error| panic!("read {}: {error}", path.display()));
        text.lines().map(str::to_owned).collect()
    }

    /// Shifts a member's wall clock by this many milliseconds. The shift stays in effect after a
    /// restart. The ensemble needs [`crate::EnsembleOptions::with_clock_shifts`].
    ///
    /// # Panics
    /// If the ensemble has no clock shift, or the shift cannot be written.
    #[track_caller]
    pub fn shift_clock(&self, id: usize, millis: i64) {
        let file = clock::shift_path(&self.members[id - 1].directory.join("zoo.cfg"));
        assert!(file.exists(), "this ensemble was started without clock shift");
        clock::write_shift(&file, millis).unwrap_or_else(|error| panic!("write {}: {error}", file.display()));
    }

    /// Fast-forwards time: sets how far all clocks of all members are ahead of the real ones.
    /// The ensemble needs [`crate::EnsembleOptions::with_clock_shifts`].
    pub fn set_clocks_ahead(&self, ahead: Duration) {
        for member in &self.members {
            let file = clock::shift_path(&member.directory.join("zoo.cfg"));
            clock::write_ahead(&file, ahead).expect("the file of a member's clock can be written");
        }
    }

    /// Waits until a started member serves clients (`true`) or has exited (`false`).
    ///
    /// # Panics
    /// If it does neither in time.
    #[track_caller]
    pub fn wait_until_serving_or_exited(&mut self, id: usize) -> bool {
        let member = &mut self.members[id - 1];
        let client = member.client;

        let result = wait::within(wait::TIMEOUT, || {
            if member.child.as_mut()?.try_wait().ok()?.is_some() {
                member.child = None;
                return Some(false);
            }
            super::accepts_sessions(client).then_some(true)
        });

        result
            .unwrap_or_else(|| panic!("member {id} neither serves clients nor exits:\n{}", self.log_tail(id)))
    }
}
