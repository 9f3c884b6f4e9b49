//! The domains of Oracle Cloud's regions.

use cloud_login::LoginEnvironment;

/// The regions outside of the commercial realm, by domain. Source: the list of regions in Oracle's SDKs.
const REALMS: [(&str, &str); 18] = [
    ("oraclegovcloud.com", "us-langley-1 us-luke-1 us-gov-ashburn-1 us-gov-chicago-1 us-gov-phoenix-1"),
    ("oraclegovcloud.uk", "uk-gov-london-1 uk-gov-cardiff-1"),
    ("oraclecloud.eu", "eu-madrid-2 eu-frankfurt-2"),
    ("oraclecloud8.com", "ap-chiyoda-1 ap-ibaraki-1"),
    ("oraclecloud9.com", "me-dcc-muscat-1 me-ibri-1"),
    ("oraclecloud10.com", "ap-dcc-canberra-1"),
    (
        "oraclecloud14.com",
        "eu-dcc-milan-1 eu-dcc-milan-2 eu-dcc-dublin-1 eu-dcc-dublin-2 eu-dcc-rating-1 eu-dcc-rating-2",
    ),
    ("oraclecloud15.com", "ap-dcc-gazipur-1"),
    ("oraclecloud20.com", "eu-jovanovac-1"),
    ("oraclecloud21.com", "me-dcc-doha-1 me-alrayyan-1"),
    ("oraclecloud23.com", "us-somerset-1 us-thames-1"),
    ("oraclecloud24.com", "eu-dcc-zurich-1 eu-crissier-1"),
    ("oraclecloud26.com", "me-abudhabi-3 me-alain-1"),
    ("oraclecloud29.com", "me-abudhabi-2 me-abudhabi-4"),
    ("oraclecloud35.com", "ap-seoul-2 ap-suwon-1 ap-chuncheon-2"),
    ("oraclecloud42.com", "us-ashburn-2 us-newark-1"),
    ("oraclecloud51.com", "eu-budapest-1"),
    ("oraclecloud52.com", "sa-riodejaneiro-1"),
];

/// The oldest regions, which the instance metadata can name by their keys.
const KEYS: [(&str, &str); 4] =
    [("fra", "eu-frankfurt-1"), ("iad", "us-ashburn-1"), ("lhr", "uk-london-1"), ("phx", "us-phoenix-1")];

pub(super) struct Region {
    pub(super) name: String,
    pub(super) domain: String,
}

impl Region {
    pub(super) fn new(name: &str, environment: &LoginEnvironment) -> Region {
        let name = name.trim().to_lowercase();
        let name = KEYS.iter().find(|(key, _)| *key == name).map_or(name, |(_, name)| (*name).to_owned());
        let realm = REALMS.iter().find(|(_, regions)| regions.split(' ').any(|region| region == name));
        let domain = realm.map(|(domain, _)| (*domain).to_owned()).or_else(|| environment.get("OCI_DEFAULT_REALM"));
        Region { name, domain: domain.unwrap_or_else(|| "oraclecloud.com".to_owned()) }
    }
}
