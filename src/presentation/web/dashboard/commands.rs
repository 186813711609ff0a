//! The dashboard's requests that go to the engine: the recovery preview and the submitted forms.

use defib_engine::interface::command::{CommandReply, OperatorCommandPayload, RecoveryRequest};
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::HeaderMap;

use super::super::forms::{self, RecoverOptions};
use super::super::request_guard::{FormData, RequestRejection, url_decode, url_encode};
use super::super::{HttpResponse, page};
use super::{DashboardSite, FORM_RESULT_QUERY_PARAM, redirect};

/// Maximum length of a form's nonce in bytes: 64 random ones and the form's position on the page.
const MAX_NONCE_BYTES: usize = 96;

impl DashboardSite {
    /// Shows what a recovery would do. The main loop evaluates the preview like a real recovery.
    pub(super) async fn recovery_page(&self, name: &str, query: &FormData, headers: &HeaderMap) -> HttpResponse {
        let settings = self.hub.settings();
        let Some(cluster) = settings.clusters.iter().find(|cluster| cluster.name == name) else {
            return self.not_found();
        };
        let token = self.form_token(headers);
        let options = forms::RecoverOptions::from_form(query);
        let RecoverOptions { skip_trigger_wait, ignore_limits } = options;
        let request = RecoveryRequest {
            cluster: name.to_owned(),
            skip_trigger_wait,
            ignore_limits,
            ..RecoveryRequest::default()
        };
        let user = forms::requester_name(self.login_tokens.session_user(headers).as_deref());
        let result = self.hub.send_command(user, OperatorCommandPayload::Preview(request)).await;
        let preview = match &result {
            Ok(CommandReply::Preview(preview)) => Ok(preview),
            Ok(reply) => Err(forms::reply_text(reply)),
            Err(error) => Err(error.to_string()),
        };
        let (_, status) = self.hub.latest_status(name);
        let preview = preview.as_ref().map(|preview| *preview).map_err(String::as_str);
        self.html_response(
            StatusCode::OK,
            page::render_recovery_page(
                cluster,
                &settings,
                &self.cluster_summaries(),
                self.page_timestamps(),
                status.as_deref(),
                (preview, options),
                token.as_ref(),
            ),
        )
    }

    /// Validates and executes a submitted form.
    pub(super) async fn handle_post(&self, path: &str, headers: &HeaderMap, body: Incoming) -> HttpResponse {
        let parts = path.split('/').map(url_decode).collect::<Vec<_>>();
        let ["", "clusters", name, action] = parts.iter().map(String::as_str).collect::<Vec<_>>()[..] else {
            return self.not_found();
        };
        let back_url = format!("/clusters/{}", url_encode(name));
        let reject = |status, message: String| {
            self.html_response(status, self.message_page("No action taken", &message, &back_url))
        };
        let Some(form) = FormData::read_from_body(body).await else {
            return reject(StatusCode::BAD_REQUEST, "the form was too large or the request timed out".to_owned());
        };
        let session_user = self.login_tokens.session_user(headers).ok_or(RequestRejection::NotLoggedIn);
        let user = match self.guard.check_csrf(headers, &form).and(session_user) {
            Ok(user) => forms::requester_name(Some(&user)),
            Err(error) => return reject(StatusCode::FORBIDDEN, error.to_string()),
        };
        if !self.hub.settings().clusters.iter().any(|cluster| cluster.name == name) {
            return self.not_found();
        }
        let command = match forms::parse_command_form(action, name, &form) {
            Ok(command) => command,
            Err(message) if action == "recover" => {
                let review_url = format!("{back_url}/recover{}", RecoverOptions::from_form(&form).query_string());
                return self.html_response(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    self.message_page("No action taken", &message, &review_url),
                );
            }
            Err(message) => return reject(StatusCode::UNPROCESSABLE_ENTITY, message),
        };
        let nonce = form.get_or_empty(forms::NONCE_FIELD);
        if nonce.is_empty() || nonce.len() > MAX_NONCE_BYTES {
            return reject(StatusCode::UNPROCESSABLE_ENTITY, "the form has no valid ID; reload the page".to_owned());
        }
        if self.submissions.try_claim_nonce(nonce) {
            let result_message = match self.hub.send_command(user, command).await {
                // The page shows the run's progress instead of a message.
                Ok(CommandReply::RunStarted { .. }) => String::new(),
                Ok(reply) => forms::reply_text(&reply),
                Err(error) => error.to_string(),
            };
            self.submissions.set_result(nonce, &result_message);
        }
        redirect(&format!("{back_url}?{FORM_RESULT_QUERY_PARAM}={}", url_encode(nonce)))
    }
}
