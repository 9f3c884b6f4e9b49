//! `lightsail_sd_configs`: instances of Amazon Lightsail.

use serde_json::json;

use super::aws::{Aws, AwsService};
use super::fields::Meta;
use super::refresh::Result;

const LIGHTSAIL: AwsService = AwsService {
    name: "lightsail",
    target: "Lightsail_20161128",
    request_token: "pageToken",
    response_token: "nextPageToken",
};

pub(super) async fn instances(aws: &Aws<'_>) -> Result {
    for instance in &aws.list(&LIGHTSAIL, "GetInstances", json!({}), "instances").await? {
        let Some(host) = instance["privateIpAddress"].as_str() else { continue };
        let mut meta = Meta::new("lightsail");
        meta.copy(
            instance,
            &[
                ("availability_zone", "/location/availabilityZone"),
                ("blueprint_id", "/blueprintId"),
                ("bundle_id", "/bundleId"),
                ("instance_name", "/name"),
                ("instance_state", "/state/name"),
                ("instance_support_code", "/supportCode"),
                ("private_ip", "/privateIpAddress"),
                ("public_ip", "/publicIpAddress"),
            ],
        );
        meta.set("region", &aws.region);
        meta.set_list("ipv6_addresses", &instance["ipv6Addresses"]);
        meta.set_tags("tag", &instance["tags"]);
        aws.refresh.add(meta, aws.refresh.address(host))?;
    }
    Ok(())
}
