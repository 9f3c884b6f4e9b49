//! Key exchange with the curve P-521. aws-lc-rs implements it, but rustls does not list it.

use aws_lc_rs::agreement::{self, ECDH_P521, PrivateKey, PublicKey, UnparsedPublicKey};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup};
use rustls::ffdhe_groups::FfdheGroup;
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// In TLS 1.2, a server with a key on this curve requires that the client offers it.
pub static SECP521R1: &dyn SupportedKxGroup = &KeyExchange;

/// The cryptography of TLS: rustls' defaults with aws-lc-rs, and key exchange with P-521.
pub fn crypto_provider() -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // P-521 comes last, because the other groups are faster.
    provider.kx_groups.push(SECP521R1);
    provider
}

#[derive(Debug)]
struct KeyExchange;

impl SupportedKxGroup for KeyExchange {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret = PrivateKey::generate(&ECDH_P521).map_err(|_| Error::FailedToGetRandomBytes)?;
        let public = secret.compute_public_key().map_err(|_| Error::FailedToGetRandomBytes)?;
        Ok(Box::new(StartedExchange { secret, public }))
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct StartedExchange {
    secret: PrivateKey,
    /// Uncompressed: a byte 4 and two coordinates.
    public: PublicKey,
}

impl ActiveKeyExchange for StartedExchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = Error::from(PeerMisbehaved::InvalidKeyShare);
        // TLS allows only uncompressed points, and aws-lc-rs also reads other encodings.
        if peer.first() != Some(&4) {
            return Err(invalid);
        }
        let peer = UnparsedPublicKey::new(&ECDH_P521, peer);
        agreement::agree(&self.secret, peer, invalid, |shared| Ok(SharedSecret::from(shared)))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn ffdhe_group(&self) -> Option<FfdheGroup<'static>> {
        None
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
