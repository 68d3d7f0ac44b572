//! The handlers of ECS account settings.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::account_settings_server::AccountSettings;
use berth_validation::ecs::account_setting as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl AccountSettings for Handlers {
    fn put_account_setting(
        &self,
        request: Request<pb::PutAccountSettingRequest>,
    ) -> Reply<'_, pb::PutAccountSettingResponse> {
        self.change(
            request,
            |request, view, admission| validate::put(request, view, admission),
            |setting, _| Ok(pb::PutAccountSettingResponse { setting: Some(setting) }),
        )
    }

    fn put_account_setting_default(
        &self,
        request: Request<pb::PutAccountSettingDefaultRequest>,
    ) -> Reply<'_, pb::PutAccountSettingDefaultResponse> {
        self.change(
            request,
            |request, view, _| validate::put_default(request, view),
            |setting, _| Ok(pb::PutAccountSettingDefaultResponse { setting: Some(setting) }),
        )
    }

    fn list_account_settings(
        &self,
        request: Request<pb::ListAccountSettingsRequest>,
    ) -> Reply<'_, pb::ListAccountSettingsResponse> {
        self.read_as(request, |request, view, admission| {
            let page = validate::list(request, view, admission)?;
            Ok(pb::ListAccountSettingsResponse { settings: page.items, next_token: page.next_token })
        })
    }

    fn delete_account_setting(
        &self,
        request: Request<pb::DeleteAccountSettingRequest>,
    ) -> Reply<'_, pb::DeleteAccountSettingResponse> {
        self.change(
            request,
            |request, view, admission| validate::delete(request, view, admission),
            |setting, _| Ok(pb::DeleteAccountSettingResponse { setting: Some(setting) }),
        )
    }
}
