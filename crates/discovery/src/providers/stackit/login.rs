//! Exchanges the key of a STACKIT service account for an access token.

use cloud_login::LoginEnvironment;
use cloud_login::keys::SignatureAlgorithm;
use config::discovery::Stackit;
use serde_json::{Value, json};

use crate::providers::fields::text;
use crate::providers::refresh::{Refresh, RefreshError, Result, headers};
use crate::providers::secrets::{key_error, read_file, reveal, rsa_key};
use crate::query::query;
use crate::rest::{RestRequest, RestResponseError};

const TOKEN_URL: &str = "https://service-account.api.stackit.cloud/token";
const KEY_NAME: &str = "the private key of the service account";

pub(super) async fn token(refresh: &Refresh<'_>, config: &Stackit, environment: &LoginEnvironment) -> Result<String> {
    let account: Value = serde_json::from_str(&reveal(config.service_account_key.as_ref()).await?)
        .map_err(|error| RefreshError::Setting(format!("the service account key is not JSON: {error}")))?;
    let account = &account["credentials"];
    let pem = separate_key(config, environment).await?.unwrap_or_else(|| text(&account["privateKey"]).to_owned());
    let claims = json!({"iss": account["iss"], "sub": account["sub"], "aud": account["aud"]});
    let assertion = rsa_key(KEY_NAME, pem.as_bytes(), "")?
        .assertion(SignatureAlgorithm::Rs512, json!({"kid": account["kid"]}), claims)
        .map_err(key_error(KEY_NAME))?;
    let of_account = account["tokenEndpoint"].as_str().filter(|url| !url.is_empty());
    let url = environment.get("STACKIT_TOKEN_BASEURL").unwrap_or_else(|| of_account.unwrap_or(TOKEN_URL).to_owned());
    let form =
        query([("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", &assertion)]).split_off(1);
    let headers = headers(&[("content-type", "application/x-www-form-urlencoded")])?;
    let request = RestRequest { url: &url, headers, body: Some(form.into()) };
    let token = refresh.json(&request).await?["access_token"].as_str().map(str::to_owned);
    Ok(token.ok_or_else(|| request.error(RestResponseError::Field("access_token")))?)
}

/// The private key of the configuration, else of the environment variables, else of the credentials file.
async fn separate_key(config: &Stackit, environment: &LoginEnvironment) -> Result<Option<String>> {
    const FILE: &str = "STACKIT_PRIVATE_KEY_PATH";
    const KEY: &str = "STACKIT_PRIVATE_KEY";
    if config.private_key.is_some() {
        return reveal(config.private_key.as_ref()).await.map(Some);
    }
    let mut file_and_key = [FILE, KEY].map(|name| environment.get(name));
    if file_and_key == [None, None] {
        let credentials = credentials(config, environment).await.unwrap_or_default();
        file_and_key =
            [FILE, KEY].map(|name| credentials[name].as_str().filter(|value| !value.is_empty()).map(str::to_owned));
    }
    match file_and_key {
        [Some(file), _] => read_file(&file).await.map(Some),
        [None, key] => Ok(key),
    }
}

/// The file is optional, because the key of a service account usually includes the private key.
async fn credentials(config: &Stackit, environment: &LoginEnvironment) -> Option<Value> {
    let file = config.credentials_file.clone().or_else(|| environment.get("STACKIT_CREDENTIALS_PATH"));
    let file = file.or_else(|| Some(environment.get("HOME")? + "/.stackit/credentials.json"))?;
    serde_json::from_str(&read_file(&file).await.ok()?).ok()
}
