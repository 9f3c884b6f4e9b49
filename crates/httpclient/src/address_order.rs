//! The order in which a connection tries the addresses of a host.

use std::net::SocketAddr;

use config::HttpClientConfig;
use rand::seq::SliceRandom;

#[derive(Clone, Copy)]
pub(crate) enum AddressOrder {
    Resolver,
    /// `round_robin_dns`: spreads connections over all addresses.
    Random,
}

impl AddressOrder {
    pub(crate) fn from_config(config: &HttpClientConfig) -> AddressOrder {
        if config.round_robin_dns { AddressOrder::Random } else { AddressOrder::Resolver }
    }

    pub(crate) fn apply(self, addresses: &mut [SocketAddr]) {
        match self {
            AddressOrder::Resolver => {}
            AddressOrder::Random => addresses.shuffle(&mut rand::rng()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_with_round_robin_dns_each_address_is_sometimes_the_first() {
        for (round_robin_dns, expected) in [(false, 1), (true, 3)] {
            let config = HttpClientConfig { round_robin_dns, ..HttpClientConfig::parse("{}", "").unwrap() };
            let first = |_| {
                let mut addresses = [1, 2, 3].map(|host| SocketAddr::from(([127, 0, 0, host], 80)));
                AddressOrder::from_config(&config).apply(&mut addresses);
                addresses[0]
            };
            assert_eq!(BTreeSet::from_iter((0..1000).map(first)).len(), expected);
        }
    }
}
