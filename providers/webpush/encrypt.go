package webpush

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
)

const (
	// maxBytes is the body size that every push service must accept (RFC 8030, 7.2).
	maxBytes = 4096
	// lastRecord ends the text of the only record (RFC 8188, 2).
	lastRecord = 2

	saltBytes = 16
	authBytes = 16

	// The lengths of the derived values (RFC 8291, 3.4).
	keyMaterialBytes = 32
	contentKeyBytes  = 16
	nonceBytes       = 12
)

var errEncrypt = errors.New("cannot encrypt the message")

// encrypt returns the message body (RFC 8291), using a new key and salt.
func encrypt(plain []byte, browser *ecdh.PublicKey, auth []byte) ([]byte, error) {
	serverKey, err := ecdh.P256().GenerateKey(rand.Reader)
	if err != nil {
		return nil, errEncrypt
	}

	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // it never fails
	return seal(plain, browser, auth, serverKey, salt)
}

func seal(plain []byte, browser *ecdh.PublicKey, auth []byte, serverKey *ecdh.PrivateKey, salt []byte) ([]byte, error) {
	shared, err := serverKey.ECDH(browser)
	if err != nil {
		return nil, errEncrypt
	}

	serverPublic := serverKey.PublicKey().Bytes()
	aead, nonce, err := deriveCipher(shared, auth, salt, browser.Bytes(), serverPublic)
	if err != nil {
		return nil, errEncrypt
	}

	// The header has the salt, the record size and our public key (RFC 8188, 2.1).
	header := slices.Clone(salt)
	header = binary.BigEndian.AppendUint32(header, maxBytes)
	header = append(header, byte(len(serverPublic)))
	header = append(header, serverPublic...)

	record := append(slices.Clone(plain), lastRecord)
	return aead.Seal(header, nonce, record, nil), nil
}

// deriveCipher derives the key and nonce from the shared secrets (RFC 8291, 3.4).
func deriveCipher(shared, auth, salt, browser, server []byte) (aead cipher.AEAD, nonce []byte, err error) {
	material, err := hkdf.Key(sha256.New, shared, auth, "WebPush: info\x00"+string(browser)+string(server), keyMaterialBytes)
	if err != nil {
		return nil, nil, err
	}

	key, err := hkdf.Key(sha256.New, material, salt, "Content-Encoding: aes128gcm\x00", contentKeyBytes)
	if err != nil {
		return nil, nil, err
	}

	nonce, err = hkdf.Key(sha256.New, material, salt, "Content-Encoding: nonce\x00", nonceBytes)
	if err != nil {
		return nil, nil, err
	}

	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, nil, err
	}

	aead, err = cipher.NewGCM(block)
	if err != nil {
		return nil, nil, err
	}
	return aead, nonce, nil
}
