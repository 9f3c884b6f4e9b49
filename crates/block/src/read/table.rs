//! The postings offset table: the offset of the postings list for each label pair.
//!
//! The table contains every distinct label pair, so only every 32nd entry is kept in memory, as in Prometheus, with a
//! checksum of the 32 entries. The entries in between are read again on demand, and verified with it.

use std::ops::Range;

use super::{Toc, check_section, section};
use crate::cursor::Cursor;
use crate::source::OpenFile;
use crate::stream::Stream;
use crate::{BlockCorruption, ReadError};

/// Maximum number of entries in a group.
const GROUP_ENTRIES: usize = 32;

/// Size of a read.
const READ_BYTES: u64 = 1 << 18;

/// Up to 32 entries with the same label name.
struct Group {
    first_value: Box<str>,
    /// Offset of the group in the content of the table.
    offset: u32,
    crc: u32,
    /// Offset of its first postings list.
    postings: u64,
}

/// Position of a postings list.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListRange {
    pub(super) start: u64,
    /// Start of the next list. Only a hint, since an index may have its lists in another order.
    pub(super) end: u64,
}

/// The part of the table that is kept in memory.
pub(super) struct PostingsTable {
    /// Sorted names with their groups.
    names: Vec<(Box<str>, Range<usize>)>,
    groups: Vec<Group>,
    /// Position of the content in the index.
    start: u64,
    end: u64,
    /// Upper bound for the end of the postings section.
    postings_end: u64,
}

/// Selects label values.
pub(super) struct Values<'a> {
    pub(super) prefix: &'a str,
    pub(super) wanted: &'a dyn Fn(&str) -> bool,
}

struct Entry<'a> {
    name: &'a str,
    value: &'a str,
    postings: u64,
}

fn skip_entry(cursor: &mut Cursor<'_>) -> Option<()> {
    cursor.uvarint()?;
    cursor.text()?;
    cursor.text()?;
    cursor.uvarint().map(drop)
}

fn parse_entry<'a>(cursor: &mut Cursor<'a>) -> Result<Entry<'a>, BlockCorruption> {
    let mut fields = || Some((cursor.uvarint()?, cursor.text()?, cursor.text()?, cursor.uvarint()?));
    let (keys, name, value, postings) = fields().ok_or(BlockCorruption::Truncated)?;
    if keys != 2 {
        return Err(BlockCorruption::Count);
    }
    let text = |bytes| std::str::from_utf8(bytes).map_err(|_| BlockCorruption::Utf8);
    Ok(Entry { name: text(name)?, value: text(value)?, postings })
}

impl PostingsTable {
    /// Reads the complete table.
    pub(super) fn read(index: &OpenFile, toc: &Toc) -> Result<PostingsTable, ReadError> {
        let (start, end) = section(index, toc.table, toc.end)?;
        let mut table = PostingsTable { names: Vec::new(), groups: Vec::new(), start, end, postings_end: toc.table };
        let mut stream = Stream::new(index, start, end);
        let count = stream.entry(|cursor| cursor.be32().map(drop))?;
        let count = Cursor::new(count).be32().expect("four bytes");
        let mut last_value = String::new();
        let mut in_group = 0;
        for _ in 0..count {
            let offset = stream.offset();
            let bytes = stream.entry(skip_entry)?;
            let entry = parse_entry(&mut Cursor::new(bytes)).map_err(|corruption| index.corrupt(offset, corruption))?;
            let order = || index.corrupt(offset, BlockCorruption::Order);
            let begins_name = match table.names.last() {
                None => true,
                Some((last, _)) if **last == *entry.name => {
                    if *entry.value <= *last_value {
                        return Err(order());
                    }
                    false
                }
                Some((last, _)) if **last < *entry.name => true,
                Some(_) => return Err(order()),
            };
            if begins_name {
                table.names.push((entry.name.into(), table.groups.len()..table.groups.len()));
            }
            if begins_name || in_group == GROUP_ENTRIES {
                in_group = 0;
                let offset = u32::try_from(offset - start).expect("a section's length has 32 bits");
                let first_value = entry.value.into();
                table.groups.push(Group { first_value, offset, crc: 0, postings: entry.postings });
                table.names.last_mut().expect("pushed above").1.end += 1;
            }
            let group = table.groups.last_mut().expect("pushed above");
            group.crc = crc32c::crc32c_append(group.crc, bytes);
            in_group += 1;
            last_value.clear();
            last_value.push_str(entry.value);
        }
        if !stream.is_at_end() {
            return Err(index.corrupt(stream.offset(), BlockCorruption::Count));
        }
        check_section(index, start, end, stream.into_crc())?;
        table.names.shrink_to_fit();
        table.groups.shrink_to_fit();
        Ok(table)
    }

    /// The number of label names, for which [`PostingsTable::read`] would need memory.
    pub(super) fn count_names(index: &OpenFile, toc: &Toc) -> Result<u64, ReadError> {
        let (start, end) = section(index, toc.table, toc.end)?;
        let mut stream = Stream::new(index, start, end);
        stream.entry(|cursor| cursor.be32().map(drop))?;
        let mut last = String::new();
        let mut names = 0;
        while !stream.is_at_end() {
            let offset = stream.offset();
            let bytes = stream.entry(skip_entry)?;
            let entry = parse_entry(&mut Cursor::new(bytes)).map_err(|corruption| index.corrupt(offset, corruption))?;
            if entry.name != last {
                names += 1;
                entry.name.clone_into(&mut last);
            }
        }
        Ok(names)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Group>() * self.groups.len() + self.groups.iter().map(|group| group.first_value.len()).sum::<usize>()
    }

    /// All names except the empty one, sorted.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(|(name, _)| &**name).filter(|name| !name.is_empty())
    }

    /// Upper bound for the number of values of a name, and the total size of their lists in bytes.
    pub(super) fn extent(&self, name: &str) -> (usize, u64) {
        let groups = self.groups_of(name);
        let Some(first) = self.groups[groups.clone()].first() else { return (0, 0) };
        (groups.len() * GROUP_ENTRIES, self.postings_after(groups.end - 1).saturating_sub(first.postings))
    }

    /// Finds the list of one label pair.
    pub(super) fn find(&self, index: &OpenFile, name: &str, value: &str) -> Result<Option<ListRange>, ReadError> {
        let mut found = None;
        let groups = self.groups_of(name);
        let after = groups.start + self.groups[groups.clone()].partition_point(|g| *g.first_value <= *value);
        if after > groups.start {
            self.visit(index, name, after - 1..after, &mut |v, list| {
                if v == value {
                    found = Some(list);
                }
            })?;
        }
        Ok(found)
    }

    /// Calls `visit` with the selected values of a name, in order, and their lists.
    pub(super) fn scan(
        &self,
        index: &OpenFile,
        name: &str,
        values: &Values<'_>,
        visit: &mut dyn FnMut(&str, ListRange),
    ) -> Result<(), ReadError> {
        let mut groups = self.groups_of(name);
        let prefix = values.prefix;
        if !prefix.is_empty() {
            let own = &self.groups[groups.clone()];
            let begin = own.partition_point(|g| *g.first_value <= *prefix).saturating_sub(1);
            let end = own.partition_point(|g| *g.first_value <= *prefix || g.first_value.starts_with(prefix));
            groups = groups.start + begin..groups.start + end;
        }
        self.visit(index, name, groups, &mut |value, list| {
            if value.starts_with(prefix) && (values.wanted)(value) {
                visit(value, list);
            }
        })
    }

    /// Like [`Self::scan`] without a prefix, for the first `limit` values that are wanted.
    pub(super) fn scan_first(
        &self,
        index: &OpenFile,
        name: &str,
        wanted: &dyn Fn(&str) -> bool,
        limit: usize,
        visit: &mut dyn FnMut(&str),
    ) -> Result<(), ReadError> {
        let mut groups = self.groups_of(name);
        let mut left = limit;
        // A group has at least one value. Doubling keeps the reads few if most values are not wanted.
        let mut step = limit;
        while left > 0 && !groups.is_empty() {
            let end = groups.start + step.min(groups.len());
            self.visit(index, name, groups.start..end, &mut |value, _| {
                if left > 0 && wanted(value) {
                    left -= 1;
                    visit(value);
                }
            })?;
            groups.start = end;
            step = step.saturating_mul(2);
        }
        Ok(())
    }

    fn groups_of(&self, name: &str) -> Range<usize> {
        match self.names.binary_search_by(|(n, _)| (**n).cmp(name)) {
            Ok(at) => self.names[at].1.clone(),
            Err(_) => 0..0,
        }
    }

    /// Start of the first list after a group.
    fn postings_after(&self, group: usize) -> u64 {
        self.groups.get(group + 1).map_or(self.postings_end, |next| next.postings)
    }

    fn group_end(&self, group: usize) -> u64 {
        self.groups.get(group + 1).map_or(self.end, |next| self.start + u64::from(next.offset))
    }

    /// Reads groups and calls `visit` with their entries.
    fn visit(
        &self,
        index: &OpenFile,
        name: &str,
        groups: Range<usize>,
        visit: &mut dyn FnMut(&str, ListRange),
    ) -> Result<(), ReadError> {
        let mut next = groups.start;
        while next < groups.end {
            let start = self.start + u64::from(self.groups[next].offset);
            let mut end = next + 1;
            while end < groups.end && self.group_end(end) - start <= READ_BYTES {
                end += 1;
            }
            let bytes = index.read(start, self.group_end(end - 1) - start)?;
            for group in next..end {
                let from = self.start + u64::from(self.groups[group].offset);
                let own = &bytes[as_len(from - start)..as_len(self.group_end(group) - start)];
                self.visit_group(index, name, group, own, visit)?;
            }
            next = end;
        }
        Ok(())
    }

    fn visit_group(
        &self,
        index: &OpenFile,
        name: &str,
        group: usize,
        bytes: &[u8],
        visit: &mut dyn FnMut(&str, ListRange),
    ) -> Result<(), ReadError> {
        let offset = self.start + u64::from(self.groups[group].offset);
        index.check(offset, self.groups[group].crc, crc32c::crc32c(bytes))?;
        let corrupt = |corruption| index.corrupt(offset, corruption);
        let mut cursor = Cursor::new(bytes);
        let mut current: Option<Entry<'_>> = None;
        loop {
            let next = if cursor.rest.is_empty() { None } else { Some(parse_entry(&mut cursor).map_err(corrupt)?) };
            if next.as_ref().is_some_and(|entry| entry.name != name) {
                return Err(corrupt(BlockCorruption::Order));
            }
            if let Some(entry) = current.take() {
                let end = next.as_ref().map_or_else(|| self.postings_after(group), |next| next.postings);
                visit(entry.value, ListRange { start: entry.postings, end });
            }
            if next.is_none() {
                return Ok(());
            }
            current = next;
        }
    }
}

/// Converts an offset within a read, which always fits.
fn as_len(n: u64) -> usize {
    usize::try_from(n).expect("a part of bytes in memory")
}
