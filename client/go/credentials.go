package berth

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

const tokenSeconds = 300

// Settings say where the controllers are, and how to authenticate.
type Settings struct {
	// Endpoints are HOST or HOST:PORT.
	Endpoints []string
	// CACertificate is in PEM form.
	CACertificate string
	// Region is empty for the installation's home region.
	Region      string
	Credentials Credentials `json:"-"`
}

// Credentials return a token that is valid for the next two minutes, and the session token of a temporary key.
type Credentials func(context.Context) (token, sessionToken string, err error)

// AccessKey returns credentials that sign their own tokens.
func AccessKey(id, secret, sessionToken string) Credentials {
	return func(context.Context) (string, string, error) {
		now := time.Now().Unix()
		claims := jwt.MapClaims{"iss": id, "iat": now, "nbf": now, "exp": now + tokenSeconds, "jti": rand.Text()}
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(secret))
		return token, sessionToken, err
	}
}

// FromEnvironment uses BERTH_ENDPOINTS, BERTH_CA and an access key if all are set. Otherwise it asks the berth CLI,
// which knows profiles and logins.
func FromEnvironment(ctx context.Context) (Settings, error) {
	get := func(name string) string { return os.Getenv("BERTH_" + name) }
	endpoints, ca, id, secret := get("ENDPOINTS"), get("CA"), get("ACCESS_KEY_ID"), get("SECRET_ACCESS_KEY")
	if endpoints == "" || ca == "" || id == "" || secret == "" {
		settings := Settings{Credentials: fromCLI}
		err := askCLI(ctx, &settings)
		return settings, err
	}
	if !strings.Contains(ca, "-----BEGIN") {
		content, err := os.ReadFile(ca)
		if err != nil {
			return Settings{}, fmt.Errorf("read BERTH_CA: %w", err)
		}
		ca = string(content)
	}
	return Settings{strings.Split(endpoints, ","), ca, get("REGION"), AccessKey(id, secret, get("SESSION_TOKEN"))}, nil
}

func fromCLI(ctx context.Context) (string, string, error) {
	var printed struct{ Token, SessionToken string }
	err := askCLI(ctx, &printed)
	return printed.Token, printed.SessionToken, err
}

func askCLI(ctx context.Context, result any) error {
	var stderr strings.Builder
	command := exec.CommandContext(ctx, "berth", "token", "-o", "json")
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		return fmt.Errorf("the environment has no complete settings, and `berth token` failed: %w: %s", err, stderr.String())
	}
	return json.Unmarshal(output, result)
}
