//! A request for series names its windows in a header: `FIRST_END STEP COUNT WIDTH SKELETONS`. Nodes of
//! version 0.9 send and expect it there.

use storage::{SkeletonUse, StepWindows, WantedSamples};
use tonic::metadata::MetadataMap;

const HEADER: &str = "narthex-windows";

/// The uses of skeletons, by their number in the header. The number also stands for the layout of skeletons: another
/// layout needs other numbers.
const USES: [SkeletonUse; 4] = [SkeletonUse::Never, SkeletonUse::Newest, SkeletonUse::Summary, SkeletonUse::Falls];

pub(crate) fn write(samples: WantedSamples, headers: &mut MetadataMap) {
    let Some(windows) = samples.windows() else { return };
    let [first_end, step, count, width] = windows.numbers();
    let skeletons = USES.iter().position(|known| *known == windows.skeletons).expect("all are listed");
    let text = format!("{first_end} {step} {count} {width} {skeletons}");
    headers.insert(HEADER, text.parse().expect("numbers and spaces are a valid header"));
}

/// `None` if the header is missing or unknown.
pub(crate) fn read(headers: &MetadataMap) -> Option<WantedSamples> {
    let numbers = headers.get(HEADER)?.to_str().ok()?.split(' ').map(|word| word.parse().ok());
    let [first_end, step, count, width, skeletons] = numbers.collect::<Option<Vec<i64>>>()?.try_into().ok()?;
    let skeletons = *USES.get(usize::try_from(skeletons).ok()?)?;
    StepWindows::new(first_end, step, count, width, skeletons).map(WantedSamples::Windows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_arrive_as_they_were_sent() {
        for skeletons in USES {
            let samples = WantedSamples::Windows(StepWindows::new(-5, 60, 7, 30, skeletons).unwrap());
            let mut headers = MetadataMap::new();
            write(samples, &mut headers);
            assert_eq!(read(&headers), Some(samples));
        }
    }

    #[test]
    fn an_unknown_header_is_ignored() {
        for text in ["", "1 2 3 4", "1 2 3 4 4", "1 2 3 4 -1", "1 2 3 4 1 0", "1 0 3 4 1", "x 2 3 4 1"] {
            let mut headers = MetadataMap::new();
            headers.insert(HEADER, text.parse().unwrap());
            assert_eq!(read(&headers), None, "{text}");
        }
    }
}
