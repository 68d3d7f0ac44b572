// Verifies the x-amzn-oidc-data on standard input with AWS's library, and prints its claims.
//
// Usage: node verify.mjs MODULES SETTINGS
import { createRequire } from 'node:module';
import { text } from 'node:stream/consumers';

const [modules, settings] = process.argv.slice(2);
const { AlbJwtVerifier } = createRequire(`${modules}/`)('aws-jwt-verify');

const claims = await AlbJwtVerifier.create(JSON.parse(settings)).verify(await text(process.stdin));
process.stdout.write(JSON.stringify(claims));
