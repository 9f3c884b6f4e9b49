//! The responses of the EC2 API, with only the fields that labels need. Source: the API reference of Amazon EC2,
//! version 2016-11-15.

use serde::Deserialize;

/// An XML list: an element with one `item` child per entry.
#[derive(Clone, Debug, Deserialize)]
#[serde(default)]
pub(crate) struct Items<T> {
    pub(crate) item: Vec<T>,
}

impl<T> Default for Items<T> {
    fn default() -> Items<T> {
        Items { item: Vec::new() }
    }
}

/// Declares structs whose XML elements are named in `camelCase` and may be absent.
macro_rules! xml {
    ($($(#[$doc:meta])* $name:ident { $($(#[$meta:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {
            $($(#[$meta])* pub(crate) $field: $type,)*
        }
    )*};
}

xml! {
    Instances { reservation_set: Items<Reservation>, next_token: String, }
    Reservation { owner_id: String, instances_set: Items<Instance>, }
    Instance {
        instance_id: String,
        image_id: String,
        instance_state: InstanceState,
        instance_type: String,
        instance_lifecycle: String,
        architecture: String,
        platform: String,
        placement: Placement,
        private_dns_name: String,
        private_ip_address: String,
        #[serde(rename = "dnsName")] public_dns_name: String,
        #[serde(rename = "ipAddress")] public_ip_address: String,
        subnet_id: String,
        vpc_id: String,
        network_interface_set: Items<Interface>,
        tag_set: Items<Tag>,
    }
    InstanceState { name: String, }
    Placement { availability_zone: String, }
    Interface { subnet_id: String, attachment: Attachment, ipv6_addresses_set: Items<Address>, }
    Attachment { device_index: usize, }
    Address { ipv6_address: String, is_primary_ipv6: bool, }
    Tag { key: String, value: String, }

    Interfaces { network_interface_set: Items<PublicInterface>, }
    PublicInterface { network_interface_id: String, association: Association, }
    Association { public_ip: String, }

    Zones { availability_zone_info: Items<Zone>, }
    Zone { zone_name: String, zone_id: String, }

    Problem { #[serde(rename = "Errors")] errors: Errors, }
    Errors { #[serde(rename = "Error")] error: Option<ProblemText>, }
    ProblemText { #[serde(rename = "Code")] code: String, #[serde(rename = "Message")] message: String, }
}
