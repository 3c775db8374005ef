package dbtest

import (
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
)

// quickenLogins stores the pool's password again with fewer SCRAM iterations. The default of 4,096 costs a client 1 ms for each
// connection, and the tests open thousands. Only PostgreSQL 16 and later have a setting for this.
func quickenLogins(ctx context.Context, pool *pgxpool.Pool) error {
	const iterations = 1000 // lib/pq refuses fewer
	salt := []byte(rand.Text())
	salted, err := pbkdf2.Key(sha256.New, pool.Config().ConnConfig.Password, salt, iterations, sha256.Size)
	if err != nil {
		return err
	}

	// RFC 5802 defines the keys, and RFC 5803 the format.
	storedKey := sha256.Sum256(sign(salted, "Client Key"))
	serverKey := sign(salted, "Server Key")
	encode := base64.StdEncoding.EncodeToString
	secret := fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, encode(salt), encode(storedKey[:]), encode(serverKey))

	_, err = pool.Exec(ctx, "alter role current_user password '"+secret+"'")
	return err
}

func sign(key []byte, message string) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(message))
	return mac.Sum(nil)
}
