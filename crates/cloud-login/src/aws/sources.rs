//! The order in which credentials are searched.

use reqsign::aws::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential, DefaultCredentialProvider,
    ECSCredentialProvider, EnvCredentialProvider, IMDSv2CredentialProvider, ProcessCredentialProvider, Profile,
    ProfileCredentialProvider, RequestSigner, SharedConfig, StaticCredentialProvider,
};
use reqsign::{Context, ProvideCredential, Signer};

use crate::aws::Error;
use crate::aws::environment::{USE_FIPS, fips_sts_host};

/// The credential settings of a configuration. The default leaves everything to the environment.
#[derive(Clone, Debug, Default)]
pub struct AwsIdentity {
    pub keys: Option<Credential>,
    /// A profile of `~/.aws/config` or `~/.aws/credentials`.
    pub profile: Option<String>,
    /// A role to assume with the credentials that were found.
    pub role: Option<AssumedRole>,
}

#[derive(Clone, Debug)]
pub struct AssumedRole {
    pub arn: String,
    pub external_id: Option<String>,
}

impl AwsIdentity {
    pub(crate) fn shared_config(&self) -> SharedConfig {
        self.profile.iter().fold(SharedConfig::new(), |shared, profile| shared.with_profile(profile))
    }

    pub(crate) async fn credential(&self, context: &Context, region: &str) -> Result<Credential, Error> {
        let credential = match &self.keys {
            Some(keys) => keys.clone(),
            None => self.search(context, region).await?,
        };
        match &self.role {
            Some(role) => Ok(role.assume(context, region, &credential).await?.ok_or(Error::NotFound)?),
            None => Ok(credential),
        }
    }

    async fn search(&self, context: &Context, region: &str) -> Result<Credential, Error> {
        if self.profile.is_none()
            && let Some(credential) = EnvCredentialProvider::new().provide_credential(context).await?
        {
            return Ok(credential);
        }
        let profile = self.shared_config().load(context).await?;
        if let Some(credential) = profile_credential(context, region, &profile).await? {
            return Ok(credential);
        }
        // A profile that only selects a region is meant to be used with the workload's role.
        if self.profile.is_some() && profile.get("region").is_none() {
            return Err(Error::Profile(profile.name().to_owned()));
        }
        workload_credential(context).await?.ok_or(Error::NotFound)
    }
}

impl AssumedRole {
    async fn assume(&self, context: &Context, region: &str, with: &Credential) -> reqsign::Result<Option<Credential>> {
        let keys = StaticCredentialProvider::new(&with.access_key_id, &with.secret_access_key);
        let keys = with.session_token.iter().fold(keys, |keys, token| keys.with_session_token(token));
        let signer = Signer::new(context.clone(), keys, RequestSigner::new("sts", region));
        let role = AssumeRoleCredentialProvider::new(self.arn.clone(), signer)
            .with_role_session_name("narthex".to_owned())
            .with_region(region.to_owned())
            .with_regional_sts_endpoint();
        let role = self.external_id.iter().fold(role, |role, id| role.with_external_id(id.clone()));
        let role = match context.env_var(USE_FIPS) {
            Some(_) => role.with_sts_endpoint(format!("https://{}", fips_sts_host(region))),
            None => role,
        };
        role.provide_credential(context).await
    }
}

async fn profile_credential(context: &Context, region: &str, profile: &Profile) -> Result<Option<Credential>, Error> {
    let name = profile.name();
    // `reqsign` assumes only roles whose source is another profile.
    if let Some(arn) = profile.get("role_arn").filter(|_| profile.get("source_profile").is_none_or(|of| of == name)) {
        if let Some(file) = profile.get("web_identity_token_file") {
            let provider = AssumeRoleWithWebIdentityCredentialProvider::with_config(arn.to_owned(), file.into());
            return Ok(provider.provide_credential(context).await?);
        }
        let source = match profile.get("credential_source") {
            Some("Environment") => EnvCredentialProvider::new().provide_credential(context).await?,
            Some("EcsContainer") => ECSCredentialProvider::default().provide_credential(context).await?,
            Some("Ec2InstanceMetadata") => IMDSv2CredentialProvider::new().provide_credential(context).await?,
            _ => ProfileCredentialProvider::new().with_profile(name).provide_credential(context).await?,
        };
        let source = source.ok_or_else(|| Error::Profile(name.to_owned()))?;
        let role = AssumedRole { arn: arn.to_owned(), external_id: profile.get("external_id").map(str::to_owned) };
        return Ok(role.assume(context, region, &source).await?);
    }
    let files = DefaultCredentialProvider::builder().no_env().no_web_identity().no_process().no_ecs().no_imds();
    match files.with_profile(name).build().provide_credential(context).await? {
        Some(credential) => Ok(Some(credential)),
        None => Ok(ProcessCredentialProvider::default().with_profile(name).provide_credential(context).await?),
    }
}

/// The role of the service account, else of the task or pod, else of the instance.
async fn workload_credential(context: &Context) -> reqsign::Result<Option<Credential>> {
    // Without these, `reqsign` would take the role of the default profile, also if another profile is configured.
    if let (Some(arn), Some(file)) = (context.env_var("AWS_ROLE_ARN"), context.env_var("AWS_WEB_IDENTITY_TOKEN_FILE")) {
        return AssumeRoleWithWebIdentityCredentialProvider::with_config(arn, file.into())
            .provide_credential(context)
            .await;
    }
    if let Some(credential) = ECSCredentialProvider::default().provide_credential(context).await? {
        return Ok(Some(credential));
    }
    IMDSv2CredentialProvider::new().provide_credential(context).await
}
