//! The size of a history in the phase `groups`.

use anyhow::{Context, Result, ensure};

use super::WINDOW_MINUTES;

/// Written as `50x480`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupsSize {
    pub targets: usize,
    pub minutes: u64,
}

impl std::str::FromStr for GroupsSize {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<GroupsSize> {
        let (targets, minutes) = text.split_once('x').context("give targets and minutes, such as 50x480")?;
        let size = GroupsSize { targets: targets.parse()?, minutes: minutes.parse()? };
        ensure!(size.targets > 0, "give at least one target");
        let is_valid = (15..=WINDOW_MINUTES).contains(&size.minutes) && size.minutes.is_multiple_of(5);
        ensure!(is_valid, "minutes are a multiple of 5 from 15 to {WINDOW_MINUTES}");
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_targets_and_minutes_within_one_window() {
        assert_eq!("50x480".parse::<GroupsSize>().unwrap(), GroupsSize { targets: 50, minutes: 480 });
        for rejected in ["50", "0x60", "1x10", "1x61", "1x485", "ax60"] {
            assert!(rejected.parse::<GroupsSize>().is_err(), "{rejected}");
        }
    }
}
