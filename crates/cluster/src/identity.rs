//! Names and ids: clusters, nodes, zones, data directories, roles.

use std::fmt;
use std::net::IpAddr;

/// Random id of a cluster. It keeps two clusters apart that share a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterId(pub u128);

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Random id of a node's data directory. A new directory has a new id, because it does not hold what the old directory
/// has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Incarnation(pub u64);

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Declares a type for a short text. Its only constructor checks the text.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $bytes_max:expr, $allowed:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(std::sync::Arc<str>);

        impl $name {
            /// Longest text, in bytes.
            pub const BYTES_MAX: usize = $bytes_max;

            /// `None` if the text is empty, too long, or has characters that are not allowed.
            pub fn new(text: &str) -> Option<$name> {
                let fits = !text.is_empty() && text.len() <= $name::BYTES_MAX;
                let allowed: fn(u8) -> bool = $allowed;
                (fits && text.bytes().all(allowed)).then(|| $name(text.into()))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}
pub(crate) use name;

name!(
    /// Name of a node, unique in its cluster: `a-zA-Z0-9._-`, at most 128 bytes.
    NodeId,
    128,
    |b| b.is_ascii_alphanumeric() || b"._-".contains(&b)
);
name!(
    /// Zone of a node. Nodes in one zone, such as a data centre, can fail together: `a-zA-Z0-9._-`, at most 128 bytes.
    Zone,
    128,
    |b| b.is_ascii_alphanumeric() || b"._-".contains(&b)
);
name!(
    /// `host:port` of a node's gRPC listener: printable ASCII without spaces, at most 261 bytes (a DNS name and a
    /// port).
    Address,
    261,
    |b| b.is_ascii_graphic()
);

/// Splits `host:port` into the host and the rest with its colon. The port may be missing.
pub fn split_port(address: &str) -> (&str, &str) {
    let colon = address.rfind(':').filter(|at| !address[*at..].contains(']'));
    address.split_at(colon.unwrap_or(address.len()))
}

/// Whether an address names the local host, without a DNS lookup.
pub fn is_loopback(address: &str) -> bool {
    let (host, _) = split_port(address);
    host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Zone {
    const HOST_PREFIX: &str = "host.";

    /// The zone of the nodes on one host.
    pub fn for_host(name: &str) -> Option<Zone> {
        Zone::new(&format!("{}{name}", Zone::HOST_PREFIX))
    }

    /// Whether the zone is a single host. Its loss is an ordinary failure, and no spare can be started in it
    /// afterwards.
    pub fn is_host(&self) -> bool {
        self.0.starts_with(Zone::HOST_PREFIX)
    }
}

/// A node with one of its data directories. With a new directory it is another replica.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Replica {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.incarnation)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Role {
    /// Discovers and scrapes targets.
    Scraper = 0,
    /// Accepts remote write.
    Distributor = 1,
    /// Holds recent samples.
    Ingester = 2,
    /// Reads blocks from the bucket.
    Store = 3,
    /// Merges and expires blocks.
    Compactor = 4,
    /// Serves queries.
    Querier = 5,
    /// Is a voter of the control plane.
    Ruler = 6,
}

impl Role {
    /// In the order of their numbers on disk.
    pub const ALL: [Role; 7] =
        [Role::Scraper, Role::Distributor, Role::Ingester, Role::Store, Role::Compactor, Role::Querier, Role::Ruler];

    /// The name of the subcommand.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Scraper => "scraper",
            Role::Distributor => "distributor",
            Role::Ingester => "ingester",
            Role::Store => "store",
            Role::Compactor => "compactor",
            Role::Querier => "querier",
            Role::Ruler => "ruler",
        }
    }

    pub fn from_name(name: &str) -> Option<Role> {
        Role::ALL.into_iter().find(|role| role.as_str() == name)
    }
}

/// A set of roles, never empty.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Roles(u8);

impl Roles {
    /// The roles of `narthex all`.
    pub const ALL: Roles = Roles((1 << Role::ALL.len()) - 1);

    pub const fn one(role: Role) -> Roles {
        Roles(1 << role as u8)
    }

    /// Adds a role.
    #[must_use]
    pub const fn with(self, role: Role) -> Roles {
        Roles(self.0 | 1 << role as u8)
    }

    pub const fn contains(self, role: Role) -> bool {
        self.0 & (1 << role as u8) != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |role| self.contains(*role))
    }

    /// `None` if there are no roles.
    pub fn from_roles(roles: impl IntoIterator<Item = Role>) -> Option<Roles> {
        roles
            .into_iter()
            .fold(None, |set: Option<Roles>, role| Some(set.map_or(Roles::one(role), |set| set.with(role))))
    }

    /// One bit for each role, on disk and in messages.
    pub(crate) fn bits(self) -> u8 {
        self.0
    }

    /// `None` if the set is empty or has unknown bits.
    pub(crate) fn from_bits(bits: u8) -> Option<Roles> {
        (bits != 0 && bits & !Roles::ALL.0 == 0).then_some(Roles(bits))
    }
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for role in self.iter() {
            write!(f, "{separator}{}", role.as_str())?;
            separator = "+";
        }
        Ok(())
    }
}

/// Maximum number of names in a message.
const NAMES_MAX: usize = 8;

/// Joins the names for a message, up to `NAMES_MAX` of them.
pub fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let mut nodes = nodes.into_iter();
    let first: Vec<&str> = nodes.by_ref().take(NAMES_MAX).map(NodeId::as_str).collect();
    let more = if nodes.next().is_some() { " and more" } else { "" };
    if first.is_empty() { "none".to_owned() } else { format!("{}{more}", first.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_plain() {
        for name in ["", "a b", "a/b", "ä", "a:1", &"x".repeat(129)] {
            assert_eq!(NodeId::new(name), None, "{name}");
        }
        assert_eq!(NodeId::new("ingester-0.zone_a").unwrap().as_str(), "ingester-0.zone_a");
        assert_eq!(Address::new("[::1]:9095").unwrap().to_string(), "[::1]:9095");
        assert_eq!(Address::new("host :1"), None);
    }

    #[test]
    fn roles_are_a_set() {
        let roles = Roles::one(Role::Ruler).with(Role::Scraper);
        assert_eq!(roles.to_string(), "scraper+ruler");
        assert!(!roles.contains(Role::Ingester));
        assert!(Role::ALL.into_iter().all(|role| Roles::ALL.contains(role)));
        assert_eq!(Roles::from_roles(roles.iter()), Some(roles));
        assert_eq!(
            (Roles::from_roles([]), Role::from_name("ruler"), Role::from_name("x")),
            (None, Some(Role::Ruler), None)
        );
        assert_eq!(Roles::from_bits(0), None);
        assert_eq!(Roles::from_bits(0x80), None);
        assert_eq!(Roles::from_bits(roles.bits()), Some(roles));
    }
}
