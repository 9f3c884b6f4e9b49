//! The resources of Azure Resource Manager, with only the fields that labels need.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::rest::camel_case;

/// A page of a list. A response without `value` is an error, not an empty list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page<T> {
    pub(super) value: Vec<T>,
    pub(super) next_link: Option<String>,
}

/// A response without `properties` is an error, not an interface without addresses.
#[derive(Default, Deserialize)]
pub(super) struct Interface {
    pub(super) properties: InterfaceProperties,
}

camel_case! {
    ScaleSet { id: String, name: String, properties: ScaleSetProperties, }
    ScaleSetProperties { orchestration_mode: String, }

    Machine {
        id: String,
        name: String,
        location: String,
        tags: Option<BTreeMap<String, Option<String>>>,
        properties: MachineProperties,
        #[serde(skip)] scale_set: String,
    }
    MachineProperties {
        hardware_profile: HardwareProfile,
        network_profile: NetworkProfile,
        os_profile: OsProfile,
        storage_profile: StorageProfile,
    }
    HardwareProfile { vm_size: String, }
    NetworkProfile { network_interfaces: Vec<Reference>, }
    Reference { id: String, }
    OsProfile { computer_name: String, }
    StorageProfile { os_disk: OsDisk, }
    OsDisk { os_type: String, }

    InterfaceProperties { primary: Option<bool>, ip_configurations: Vec<IpConfiguration>, }
    IpConfiguration { properties: IpProperties, }
    IpProperties {
        #[serde(rename = "privateIPAddress")] private_ip_address: String,
        #[serde(rename = "publicIPAddress")] public_ip_address: Option<PublicIp>,
    }
    PublicIp { properties: PublicIpProperties, }
    PublicIpProperties { ip_address: String, }
}
