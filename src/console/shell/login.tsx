// The login form, for single sign-on, a password or an OIDC access token.

import { useMutation } from "@tanstack/preact-query";
import { useLayoutEffect, useState } from "preact/hooks";
import { callbackPath, type LoginMethods } from "../../contracts/access/console_login.ts";
import { requestCredentials, setCredentials } from "../api/credentials.ts";
import { queryClient, usePolled } from "../api/queries.ts";
import { connection, rawRequest, type Output } from "../api/request.ts";
import {
  fetchLoginMethods,
  finishSingleSignOn,
  type Login as Credentials,
  startSingleSignOn,
} from "../api/single_sign_on.ts";
import { Field, type Fields, fieldsOf } from "../ui/forms.tsx";
import { Failure, Loaded, Notice } from "../ui/layout.tsx";
import { Brand } from "./sidebar.tsx";

function authorizationOf(field: Fields): string {
  const pair = new TextEncoder().encode(`${field("user")}:${field("password")}`);
  const token = field("token").replace(/^\s*Bearer\s|\s/gi, "");
  return token ? `Bearer ${token}` : `Basic ${btoa(String.fromCharCode(...pair))}`;
}

/** Checks the credentials, and exchanges a password for a session token. */
async function accept(login: Credentials): Promise<void> {
  const init = { headers: { authorization: login.authorization } };
  if (login.authorization.startsWith("Basic ")) {
    const response = await rawRequest("POST /v1/sessions", {}, init);
    const { token } = (await response.json()) as Output<"POST /v1/sessions">; // proof: its schema
    return setCredentials({ authorization: `Session ${token}` });
  }
  await rawRequest("GET /v1/whoami", {}, init);
  setCredentials(login);
}

async function logIn(authorization: string): Promise<void> {
  await accept({ authorization });
  // The cache may hold what the previous principal was allowed to see.
  await queryClient.resetQueries();
}

let callbackError: Error | null = null;

/** Completes a login if the issuer has just redirected here. Must finish before the first render. */
export async function handleCallback(): Promise<void> {
  if (location.pathname !== callbackPath) return;
  try {
    await accept(await finishSingleSignOn());
  } catch (error) {
    callbackError = error instanceof Error ? error : null;
  }
}

function LoginForm(props: LoginMethods & { readonly hasEnded: boolean }) {
  const { hasPassword, hasToken, singleSignOn } = props;
  const [wantsToken, setWantsToken] = useState(false);
  const usesToken = wantsToken || !(hasPassword || singleSignOn);
  const hasFields = usesToken || hasPassword;
  const login = useMutation({ mutationFn: logIn });
  const redirect = useMutation({ mutationFn: startSingleSignOn, onMutate: () => login.reset() });
  useLayoutEffect(() => requestCredentials(login.mutate), []);
  return (
    <form
      class="card stack"
      onSubmit={(event) => {
        event.preventDefault();
        login.mutate(authorizationOf(fieldsOf(event.currentTarget)));
      }}
    >
      <div>
        <h1>Log in</h1>
        <p class="muted">Use your credentials for {location.host}.</p>
      </div>
      {props.hasEnded && login.isIdle && (
        <Notice tone="warn" title="Your login has ended">
          It has expired, or your password was changed or your user deleted.
        </Notice>
      )}
      {singleSignOn && (
        <button type="button" class="primary" onClick={() => redirect.mutate()}>
          Log in with single sign-on
        </button>
      )}
      {singleSignOn && hasFields && <p class="muted divider">or</p>}
      {usesToken && (
        <Field label="Access token">
          <textarea name="token" required rows={5} />
        </Field>
      )}
      {!usesToken && hasPassword && (
        <>
          <Field label="Username">
            <input name="user" autocomplete="username" required autofocus={!singleSignOn} />
          </Field>
          <Field label="Password">
            <input name="password" type="password" autocomplete="current-password" required />
          </Field>
        </>
      )}
      <Failure error={login.error ?? redirect.error ?? callbackError} />
      {hasFields && (
        <button type="submit" class={singleSignOn ? "" : "primary"} disabled={login.isPending}>
          Log in
        </button>
      )}
      {hasToken && (hasPassword || !usesToken) && (
        <button type="button" onClick={() => setWantsToken(!usesToken)}>
          {usesToken ? "Use a password" : "Use an access token"}
        </button>
      )}
    </form>
  );
}

export function Login() {
  const [hasEnded] = useState(connection.authorization !== null);
  const methods = usePolled(["login methods"], fetchLoginMethods, 0);
  useLayoutEffect(() => {
    // Resending rejected credentials would count toward the limit on failed logins.
    setCredentials(null);
    return () => void (callbackError = null);
  }, []);
  return (
    <main class="login">
      <Brand />
      <Loaded query={methods}>{(each) => <LoginForm {...each} hasEnded={hasEnded} />}</Loaded>
    </main>
  );
}
