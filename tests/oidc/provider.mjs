// An OpenID Connect provider for tests: npm's oidc-provider, with a login page that asks only for a name.
//
// Usage: node provider.mjs MODULES DIR IP PORT CONTROL_PORT
// MODULES is the output of tools/oidc-provider.sh. DIR holds cert.pem, key.pem and the client's secret.
// The client ID is `berth`. The endpoints are /auth, /token, /me, /jwks and /device/auth.
// A POST of JSON to the control port on loopback replaces fields of `settings`, and responds with all of them.
import { generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { createRequire } from 'node:module';
import { json, text } from 'node:stream/consumers';

const [modules, dir, ip, port, controlPort] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(`${modules}/`).resolve('oidc-provider'));

let lastIdToken = null;
const settings = {
  redirectUris: [],
  // The groups of each user. A user who is removed is refused.
  users: { alice: ['admins'], bob: ['developers'], carol: ['staff'], dave: [] },
  // Claims that replace those of each ID token, which is then signed again.
  idTokenClaims: null,
  accessTokenSeconds: 3600,
  issuesRefreshTokens: true,
  rotatesRefreshTokens: true,
  // Whether every request gets status 503.
  down: false,
  // The number of successful token requests by grant type, and the last ID token with `idTokenClaims`.
  grants: {},
  get idToken() { return lastIdToken && withChangedClaims(lastIdToken); },
};

/** The library's own pages load fonts from the internet. @type {(body: string) => string} */
const page = (body) => `<!doctype html><html lang="en"><title>Test provider</title><link rel="icon" href="data:,">${body}`;
const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });

const provider = new Provider(`https://${ip}:${port}`, {
  clients: [{
    client_id: 'berth',
    client_secret: readFileSync(`${dir}/secret`, 'utf8').trim(),
    grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
    redirect_uris: ['https://127.0.0.1/unused'],
  }],
  jwks: { keys: [privateKey.export({ format: 'jwk' })] },
  cookies: { keys: [randomUUID()] },
  claims: { email: ['email', 'email_verified'], profile: ['name'], groups: ['groups'] },
  pkce: { required: () => true },
  rotateRefreshToken: () => settings.rotatesRefreshTokens,
  issueRefreshToken: (_, client, code) => settings.issuesRefreshTokens && code.scopes.has('offline_access'),
  ttl: { AccessToken: () => settings.accessTokenSeconds },
  findAccount: (_, name) => settings.users[name] && {
    accountId: name,
    claims: () => ({ sub: name, name, email: `${name}@example.com`, email_verified: true, groups: settings.users[name] }),
  },
  renderError: (ctx, out) => { ctx.body = out; },
  features: {
    devInteractions: { enabled: false },
    revocation: { enabled: true },
    rpInitiatedLogout: { enabled: false },
    deviceFlow: {
      enabled: true,
      userCodeInputSource: (ctx, form) => { ctx.body = page(`${form}<button form="op.deviceInputForm">Next</button>`); },
      userCodeConfirmSource: (ctx, form) => {
        const button = '<button form="op.deviceConfirmForm"';
        ctx.body = page(`${form}${button} id="confirm">Confirm</button>${button} name="abort" value="yes">Abort</button>`);
      },
      successSource: (ctx) => { ctx.body = page('<p>Device approved</p>'); },
    },
  },
});
provider.on('grant.revoked', () => { settings.grants.revoked = (settings.grants.revoked ?? 0) + 1; });
provider.Client.prototype.redirectUriAllowed = (uri) => settings.redirectUris.includes(uri);

/** Logs a user in, and consents to every scope. @param {import('koa').Context} ctx @returns {Promise<void>} */
async function interact(ctx) {
  const { params, prompt, session } = await provider.interactionDetails(ctx.req, ctx.res);
  if (prompt.name === 'login' && ctx.method === 'GET') {
    ctx.body = page('<form method="post"><input name="login" aria-label="Name"><button type="submit">Sign in</button></form>');
    return;
  }
  const accountId = prompt.name === 'login' ? new URLSearchParams(await text(ctx.req)).get('login') : session.accountId;
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const accepted = { login: { accountId }, consent: { grantId: await grant.save() } };
  ctx.status = 303;
  ctx.redirect(await provider.interactionResult(ctx.req, ctx.res, settings.users[accountId] ? accepted : { error: 'access_denied' }));
}

/** @param {string} token @returns {string} */
function withChangedClaims(token) {
  const [header, payload] = token.split('.');
  const claims = { ...JSON.parse(Buffer.from(payload, 'base64url').toString()), ...settings.idTokenClaims };
  const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString('base64url')}`;
  return `${signed}.${sign('sha256', Buffer.from(signed), privateKey).toString('base64url')}`;
}

provider.use(async (ctx, next) => {
  if (settings.down) {
    ctx.status = 503;
    return;
  }
  await (ctx.path.startsWith('/interaction/') ? interact(ctx) : next());
  // The default of five seconds would slow the tests down.
  if (ctx.body?.device_code) ctx.body.interval = 1;
  if (ctx.body?.id_token) {
    lastIdToken = ctx.body.id_token;
    if (settings.idTokenClaims) ctx.body.id_token = settings.idToken;
    const type = ctx.oidc.params.grant_type;
    settings.grants[type] = (settings.grants[type] ?? 0) + 1;
  }
});

const control = http.createServer(async (request, response) => {
  response.end(JSON.stringify(Object.assign(settings, await json(request))));
});
https.createServer({ cert: readFileSync(`${dir}/cert.pem`), key: readFileSync(`${dir}/key.pem`) }, provider.callback())
  .listen(Number(port), ip, () => control.listen(Number(controlPort), '127.0.0.1'));
